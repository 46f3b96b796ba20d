package messages

import (
	"bufio"
	"encoding/json"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// received is a message to print, from a group or from a Reader.
type received struct {
	client.StoredMessage
	Topic   string
	Attempt uint16
}

// formatter appends the printed form of a message to dst.
type formatter func(dst []byte, m *received) []byte

// printer writes formatted messages through a buffer.
type printer struct {
	format formatter
	out    *bufio.Writer
	offset int64 // how many bytes have been printed
	// Reused, so that printing does not allocate.
	message received
	line    []byte
}

func newPrinter(w io.Writer, format formatter) *printer {
	return &printer{format: format, out: bufio.NewWriterSize(w, subBatchBytes)}
}

func (p *printer) print(m received) error {
	p.message = m
	p.line = p.format(p.line[:0], &p.message)
	p.offset += int64(len(p.line))
	_, err := p.out.Write(p.line)
	return invocation.OutputError(err)
}

func (p *printer) flush() error { return invocation.OutputError(p.out.Flush()) }

// escapedIf returns f with its output escaped if it goes to a terminal.
func (f formatter) escapedIf(terminal bool) formatter {
	if !terminal {
		return f
	}
	return func(dst []byte, m *received) []byte { return cli.AppendEscaped(dst, f(nil, m)) }
}

// parseFormat reads --format. For a terminal, message content is escaped; a template's own text never is.
func parseFormat(s string, terminal bool) (formatter, error) {
	switch s {
	case "value":
		return formatter(formatValue).escapedIf(terminal), nil
	case "json":
		return formatter(formatJSON).escapedIf(terminal), nil
	}
	if !strings.ContainsAny(s, `%\`) {
		return nil, exit.Usagef("--format is %q: use value, json, "+
			"or a template such as '%%p %%s %%k %%v\\n' (see 'mortarmq sub --help')", s)
	}
	return parseTemplate(s, terminal)
}

func formatValue(dst []byte, m *received) []byte {
	return append(append(dst, m.Value...), '\n')
}

// messageJSON is a message as JSON.
type messageJSON struct {
	Topic       string `json:"topic"`
	Partition   uint16 `json:"partition"`
	Sequence    uint64 `json:"sequence"`
	Attempt     uint16 `json:"attempt"`
	Time        string `json:"time"`
	ProducerID  uint64 `json:"producer_id"`
	ProducerSeq uint64 `json:"producer_seq"`
	msgjson.Content
	StoredAt  string `json:"stored_at,omitempty"`
	Redriven  bool   `json:"redriven,omitempty"`
	DueAt     string `json:"due_at,omitempty"` // only find prints it
	Cancelled bool   `json:"cancelled,omitempty"`
}

func formatJSON(dst []byte, m *received) []byte { return jsonOf(m).appendLine(dst) }

// formatFoundJSON is formatJSON for find.
func formatFoundJSON(dst []byte, m *received) []byte {
	j := jsonOf(m)
	if m.Delay > 0 {
		j.DueAt = msgjson.Time(m.StoredAt.Add(m.Delay))
	}
	return j.appendLine(dst)
}

func jsonOf(m *received) messageJSON {
	j := messageJSON{Topic: m.Topic, Partition: m.Partition, Sequence: m.Sequence, Attempt: m.Attempt,
		Time: now().Format(time.RFC3339Nano), ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		Content: msgjson.ContentOf(m.Key, m.Value, m.Properties)}
	j.StoredAt, j.Redriven, j.Cancelled = msgjson.Time(m.StoredAt), m.Redriven, m.Cancelled
	return j
}

func (j messageJSON) appendLine(dst []byte) []byte {
	b, err := json.Marshal(&j)
	if err != nil { // a struct of strings and numbers always has a JSON form
		panic(err)
	}
	return append(append(dst, b...), '\n')
}

// now returns a message's time of receipt. Tests replace it.
var now = time.Now

// fields are the escapes of a template.
var fields = map[byte]formatter{
	'k': func(dst []byte, m *received) []byte { return append(dst, m.Key...) },
	'K': func(dst []byte, m *received) []byte { return strconv.AppendInt(dst, int64(len(m.Key)), 10) },
	'v': func(dst []byte, m *received) []byte { return append(dst, m.Value...) },
	'V': func(dst []byte, m *received) []byte { return strconv.AppendInt(dst, int64(len(m.Value)), 10) },
	'n': func(dst []byte, m *received) []byte { return append(dst, m.Topic...) },
	'p': func(dst []byte, m *received) []byte { return strconv.AppendUint(dst, uint64(m.Partition), 10) },
	's': func(dst []byte, m *received) []byte { return strconv.AppendUint(dst, m.Sequence, 10) },
	'a': func(dst []byte, m *received) []byte { return strconv.AppendUint(dst, uint64(m.Attempt), 10) },
	'i': func(dst []byte, m *received) []byte { return strconv.AppendUint(dst, m.ProducerID, 10) },
	'q': func(dst []byte, m *received) []byte { return strconv.AppendUint(dst, m.ProducerSeq, 10) },
	't': func(dst []byte, _ *received) []byte { return now().AppendFormat(dst, time.RFC3339Nano) },
	'T': func(dst []byte, _ *received) []byte { return strconv.AppendInt(dst, now().UnixMilli(), 10) },
	'g': func(dst []byte, m *received) []byte { return append(dst, m.Properties.Tag...) },
	'I': func(dst []byte, m *received) []byte { return append(dst, m.Properties.ID...) },
	'h': formatHeaders,
}

// formatHeaders appends name=value for each header, with commas between them. A null value has no equals sign.
func formatHeaders(dst []byte, m *received) []byte {
	for i, h := range m.Properties.Headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst = append(dst, h.Name...); h.Value != nil {
			dst = append(append(dst, '='), h.Value...)
		}
	}
	return dst
}

// formatHeader returns a formatter for the value of the last header with a name.
func formatHeader(name string) formatter {
	return func(dst []byte, m *received) []byte {
		value, _ := m.Properties.Header(name)
		return append(dst, value...)
	}
}

var backslashes = map[byte]byte{'n': '\n', 't': '\t', 'r': '\r', '0': 0, '\\': '\\'}

// parseTemplate makes a formatter of literal text and escapes.
func parseTemplate(s string, terminal bool) (formatter, error) {
	var parts []formatter
	var text []byte
	endText := func() {
		if len(text) > 0 {
			literal := string(text)
			parts = append(parts, func(dst []byte, _ *received) []byte { return append(dst, literal...) })
			text = text[:0]
		}
	}
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c != '%' && c != '\\' {
			text = append(text, c)
			continue
		}
		if i++; i == len(s) {
			return nil, exit.Usagef("--format: the template ends with a single %q", c)
		}
		literal, known := backslashes[s[i]]
		if c == '%' {
			literal, known = '%', s[i] == '%'
		}
		field, isField := fields[s[i]]
		if c == '%' && s[i] == '{' {
			name, _, closed := strings.Cut(s[i+1:], "}")
			if !closed || name == "" {
				return nil, exit.Usagef("--format: %%{ needs a header's name and a closing brace, as in %%{trace-id}")
			}
			field, isField, i = formatHeader(name), true, i+1+len(name)
		}
		switch {
		case known:
			text = append(text, literal)
		case c == '%' && isField:
			endText()
			parts = append(parts, field.escapedIf(terminal))
		default:
			unknown, _ := utf8.DecodeRuneInString(s[i:])
			return nil, exit.Usagef("--format: unknown escape %c%c (see 'mortarmq sub --help')", c, unknown)
		}
	}
	endText()
	return func(dst []byte, m *received) []byte {
		for _, p := range parts {
			dst = p(dst, m)
		}
		return dst
	}, nil
}
