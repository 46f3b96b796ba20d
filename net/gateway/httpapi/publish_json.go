package httpapi

import (
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// The limits in the tags of publishRequest.
const (
	maxPublishMessages = 1000
	maxPartition       = 65534
)

// publication is a decoded publishRequest. All its messages are checked before any is sent, so that an invalid one
// stores nothing.
type publication struct {
	messages  []msgjson.Message
	partition *uint16
}

// parsePublication decodes the body of a publish in one pass. The messages refer to text.
//
// It returns nil for a body that is faulty, or unusual as with "Messages" or a null partition. huma then decodes and
// validates it like any other, which takes several passes but explains what is wrong.
func parsePublication(contentType string, text []byte) *publication {
	if !isPlainJSON(contentType) {
		return nil
	}
	out, p := new(publication), msgjson.NewParser(text)
	for name := range p.Members() {
		ok := false
		switch {
		case name == "messages" && out.messages == nil:
			ok = out.readMessages(p)
		case name == "partition" && out.partition == nil:
			n, err := strconv.ParseUint(string(p.Value()), 10, 16)
			out.partition, ok = new(uint16(n)), err == nil && n <= maxPartition
		}
		if !ok {
			return nil
		}
	}
	if !p.End() || out.messages == nil {
		return nil
	}
	return out
}

func (out *publication) readMessages(p *msgjson.Parser) (ok bool) {
	for i := range p.Elements() {
		m, err := p.Message()
		if err != nil || m.Validate() != nil || i == maxPublishMessages {
			return false
		}
		out.messages = append(out.messages, m)
	}
	return len(out.messages) > 0
}

// isPlainJSON reports whether a content type is one of the usual ways to announce JSON.
func isPlainJSON(contentType string) bool {
	mediaType, parameters, _ := strings.Cut(contentType, ";")
	return contentType == "" || (mediaType == "application/json" && !strings.Contains(parameters, "+"))
}
