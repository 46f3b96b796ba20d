package messages

import (
	"cmp"
	"errors"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// PropertyFlags are the flags that set message properties.
type PropertyFlags struct {
	headers []client.Header
	tag, id string
}

// Add declares the flags.
func (p *PropertyFlags) Add(f *pflag.FlagSet) {
	f.FuncP("header", "H", "add this `name=value` header to every message; may be repeated", func(s string) error {
		name, value, found := strings.Cut(s, "=")
		if !found || name == "" {
			return errors.New("use name=value")
		}
		if msgjson.IsDelayHeader(name) {
			return errors.New("that header delays only Kafka's records: use --delay")
		}
		p.headers = append(p.headers, client.Header{Name: name, Value: []byte(value)})
		return nil
	})
	f.StringVar(&p.tag, "tag", "", "tag for every message, up to 255 bytes")
	f.StringVar(&p.id, "id", "", "message id for every message, up to 255 bytes; only 'pub --dedup' drops repeats")
}

// Apply adds the headers to a message's own, and replaces its tag and id.
func (p *PropertyFlags) Apply(to *client.Properties) {
	to.Tag, to.ID = cmp.Or(p.tag, to.Tag), cmp.Or(p.id, to.ID)
	if len(to.Headers) == 0 {
		to.Headers = p.headers
	} else {
		to.Headers = append(to.Headers, p.headers...)
	}
}
