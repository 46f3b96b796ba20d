package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/msgjson"
)

// propertyFlags are the flags of pub that give every message properties.
type propertyFlags struct {
	headers []client.Header
	tag, id string
}

func (p *propertyFlags) add(f *pflag.FlagSet) {
	f.Func("header", "add this `name=value` header to every message; may be repeated", func(s string) error {
		name, value, found := strings.Cut(s, "=")
		if !found || name == "" {
			return errors.New("use name=value")
		}
		p.headers = append(p.headers, client.Header{Name: name, Value: []byte(value)})
		return nil
	})
	f.StringVar(&p.tag, "tag", "", "tag for every message, up to 255 bytes")
	f.StringVar(&p.id, "id", "", "message id for every message, up to 255 bytes; it does not deduplicate")
}

// apply adds the headers to a message's own, and replaces its tag and id.
func (p *propertyFlags) apply(to *client.Properties) {
	to.Tag, to.ID = cmp.Or(p.tag, to.Tag), cmp.Or(p.id, to.ID)
	if len(to.Headers) == 0 {
		to.Headers = p.headers
	} else {
		to.Headers = append(to.Headers, p.headers...)
	}
}

// propertyFields lists the properties that a message has, for output as names and values.
func propertyFields(p client.Properties) (fields fieldList) {
	for _, h := range p.Headers {
		fields = fields.with("header", headerText(h.Name, payload{bytes: h.Value}))
	}
	if p.Tag != "" {
		fields = fields.with("tag", strconv.Quote(p.Tag))
	}
	if p.ID != "" {
		fields = fields.with("id", strconv.Quote(p.ID))
	}
	if !p.Time.IsZero() {
		fields = fields.with("produced_at", msgjson.Time(p.Time))
	}
	if p.NullValue {
		fields = fields.with("null_value", true)
	}
	return fields
}

func headerText(name string, value payload) string {
	if value.bytes == nil {
		return fmt.Sprintf("%q=null", name)
	}
	return fmt.Sprintf("%q=%v", name, value)
}
