package httpapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

const (
	// maxWarnings bounds the warnings in one response.
	maxWarnings = 10
	// The limits in the tags of publishRequest.
	maxPublishMessages = 1000
	maxPartition       = 65534
)

// publication is a decoded publishRequest. All its messages are checked before any is sent, so that an invalid one
// stores nothing.
type publication struct {
	records   []client.Record
	partition *uint16
	// warnings has one for each of the ignored fields.
	ignored, warnings []string
}

// parsePublication decodes the body of a publish in one pass. The records refer to text.
func parsePublication(text []byte) (out publication, err error) {
	p, seen := msgjson.NewParser(text), map[string]bool{}
	for name := range p.Members() { // it reads on after an error, because invalid JSON takes precedence
		field := strings.ToLower(name)
		switch {
		case field == "messages":
			err = cmp.Or(err, out.readMessages(p))
		case field == "partition":
			err = cmp.Or(err, out.setPartition(string(p.Value())))
		case p.Value() != nil && err == nil:
			err = invalid("body.%.64s is unknown: %s", name, adviseOnPublishField(name))
		}
		if seen[field] {
			err = repeatedField(name)
		}
		seen[field] = true
	}
	switch {
	case !p.End():
		err = whyUnreadable(text, max(len(out.records), 1))
	case err == nil && len(out.records) == 0:
		err = invalid(`the body has no message: give 1 to %d in "messages"`, maxPublishMessages)
	}
	return out, err
}

func (out *publication) setPartition(text string) error {
	if n, err := strconv.ParseUint(text, 10, 16); err == nil && n <= maxPartition {
		out.partition = new(uint16(n))
	} else if text != "null" {
		return invalid("partition is %.32s: use a whole number from 0 to %d", text, maxPartition)
	}
	return nil
}

func (out *publication) readMessages(p *msgjson.Parser) (err error) {
	for range p.Elements() {
		if len(out.records) < maxPublishMessages {
			err = cmp.Or(err, out.readMessage(p))
		} else if p.Value() != nil && err == nil {
			err = invalid("the body has more than %d messages: send them in several requests", maxPublishMessages)
		}
	}
	return err
}

func (out *publication) readMessage(p *msgjson.Parser) error {
	m, err := p.Message()
	out.records = append(out.records, m.Record)
	n := len(out.records)
	if err = cmp.Or(err, m.Validate()); errors.Is(err, msgjson.ErrNoValue) {
		return invalid("message %d %v", n, err)
	} else if err != nil {
		return invalid("message %d: %v", n, err)
	}
	for _, name := range m.Ignored {
		if len(out.ignored) < maxWarnings && !slices.Contains(out.ignored, name) {
			out.ignored = append(out.ignored, name)
			out.warnings = append(out.warnings, fmt.Sprintf("message %d: the field %q of an export is ignored", n, name))
		}
	}
	return nil
}

// whyUnreadable explains a body at whose nth message the parser has stopped.
func whyUnreadable(text []byte, n int) error {
	if err, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, &struct{}{})); ok {
		return problem(http.StatusBadRequest, "the body is missing or not valid JSON: %v, at byte %d", err, err.Offset)
	}
	if !msgjson.ValidUnicode(text) {
		return invalid("message %d: %v", n, msgjson.ErrInvalidUnicode)
	}
	return invalid(`message %d is not a JSON object in a list: write {"messages": [{"value": ...}, ...]}`, n)
}
