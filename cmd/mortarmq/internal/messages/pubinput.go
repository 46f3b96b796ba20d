package messages

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

// pubInput turns the arguments or input lines of pub into keys and values.
type pubInput struct {
	o                     *pubOptions
	key, separator        []byte
	source                io.Reader
	lines                 *textio.Lines // opened by the first read, which may block
	parts                 *textio.Parts // replaces lines with --format json
	decoded               bool          // lines are read as text
	argument              int           // how many arguments were read
	note                  func(format string, args ...any)
	warnedText, warnedTab bool
	keyed                 keyedChecker
	objects               msgjson.Splitter // with --format json
}

func newPubInput(o *pubOptions, source io.Reader, note func(string, ...any)) *pubInput {
	in := &pubInput{o: o, key: []byte(o.key), separator: []byte(o.keySeparator), source: source, note: note,
		warnedText: o.raw}
	in.objects.Read = in.readPart
	return in
}

// next returns the next message, valid until the next call, and io.EOF after the last one.
func (in *pubInput) next() (client.Record, error) {
	for {
		r, err := in.nextRecord()
		if !errors.Is(err, msgjson.ErrCancelled) {
			return r, err
		}
		in.note("%s is left out, because the job is cancelled", in.position())
	}
}

func (in *pubInput) nextRecord() (r client.Record, err error) {
	var text []byte
	if in.o.format == "json" {
		text, err = in.objects.Next()
	} else {
		text, err = in.read()
	}
	switch {
	case errors.Is(err, msgjson.ErrSyntax):
	case err != nil:
		return r, err
	case in.o.format == "json":
		r, err = decode(text)
	case len(in.separator) > 0:
		r.Key, r.Value, err = in.split(text)
		if err == nil && !in.o.raw {
			in.checkKeyed(r.Key, r.Value)
		}
	default:
		r.Key, r.Value = in.key, text
	}
	switch {
	case err != nil:
		return r, exit.Usagef("%s: %w", in.position(), err)
	case len(r.Key) > protocol.MaxKeyLen:
		return r, exit.Usagef("%s: the key has %d bytes; the limit is %d",
			in.position(), len(r.Key), protocol.MaxKeyLen)
	case len(r.Value) > protocol.MaxValueLen:
		return r, exit.Usagef("%s: the value has %d bytes; the limit is %d",
			in.position(), len(r.Value), protocol.MaxValueLen)
	}
	in.o.properties.Apply(&r.Properties)
	return r, nil
}

// decode reads a JSON message.
func decode(text []byte) (client.Record, error) {
	m, err := msgjson.Decode(text)
	if errors.Is(err, msgjson.ErrNoValue) {
		err = fmt.Errorf("the object %w; omit --format json to publish each line as it is", err)
	}
	return m.Record, err
}

// checkKeyed warns about a line that was probably split in an unintended way.
func (in *pubInput) checkKeyed(key, value []byte) {
	if cause := in.keyed.check(key, value, in.separator); cause != "" {
		in.note("warning: %s has the key %.64q and the value %.32q: %s; clean the input or use --format json, "+
			"or silence this warning with --text=false", in.position(), key, value, cause)
	}
}

// number returns the number of the latest argument or line.
func (in *pubInput) number() uint64 {
	if in.lines == nil {
		return uint64(in.argument)
	}
	return in.lines.Number()
}

// position names the argument or line on which the latest message begins.
func (in *pubInput) position() string {
	unit, number := "line", in.number()
	if in.argument > 0 {
		unit = "value"
	}
	if in.o.format == "json" {
		number = in.objects.Line()
	}
	return fmt.Sprint(unit, " ", number)
}

// readPart returns the next argument, or the next part of the input. A line of JSON may be far longer than its message.
func (in *pubInput) readPart() (textio.Part, error) {
	if len(in.o.values) > 0 {
		text, err := in.read()
		return textio.Part{Text: text, Line: in.number()}, err
	}
	if in.parts == nil {
		in.parts = textio.TextParts(in.source)
	}
	part, err := in.parts.Next()
	if err != nil {
		return part, invocation.InputError(err)
	}
	return part, nil
}

// read returns the next argument or line that holds a message.
func (in *pubInput) read() ([]byte, error) {
	switch {
	case in.argument < len(in.o.values):
		in.argument++
		return []byte(in.o.values[in.argument-1]), nil
	case in.argument > 0:
		return nil, io.EOF
	case in.lines == nil:
		if err := in.open(); err != nil {
			return nil, invocation.InputError(err)
		}
	}
	for {
		line, err := in.lines.Next()
		if err != nil {
			return nil, invocation.InputError(err)
		}
		if len(in.separator) > 0 && textio.Blank(line) && !bytes.Contains(line, in.separator) {
			continue
		}
		if !in.warnedText {
			in.checkLine(line)
		}
		return line, nil
	}
}

// open decides how to read the lines. Keyed lines may be binary, so only a byte order mark makes them text.
func (in *pubInput) open() error {
	r, limit := bufio.NewReader(in.source), protocol.MaxValueLen
	in.decoded = in.o.text
	if len(in.separator) > 0 {
		limit += protocol.MaxKeyLen + len(in.separator)
		head, err := r.Peek(1)
		if err != nil {
			return err
		}
		if head[0] >= utf8.RuneSelf { // otherwise there is no mark, and a short first line must not wait for more input
			head, _ = r.Peek(len("\uFEFF"))
		}
		in.decoded = in.decoded || (!in.o.raw && (hasUTF8BOM(head) || hasUTF16BOM(head)))
	}
	if in.decoded {
		in.lines = textio.TextLines(r, limit)
	} else {
		in.lines = textio.RawLines(r, limit)
	}
	return nil
}

func hasUTF8BOM(b []byte) bool { return bytes.HasPrefix(b, []byte("\uFEFF")) }

func hasUTF16BOM(b []byte) bool {
	return bytes.HasPrefix(b, []byte("\xff\xfe")) || bytes.HasPrefix(b, []byte("\xfe\xff"))
}

// checkLine warns about bytes that an editor probably added to a line.
func (in *pubInput) checkLine(line []byte) {
	switch {
	case in.lines.Number() == 1 && bytes.ContainsRune(bytes.TrimRight(line, "\r"), '\r') && utf8.Valid(line):
		in.warnedText = true
		in.note("warning: line 1 contains carriage returns, which do not end a line; " +
			`convert CR line endings with tr '\r' '\n'`)
	case in.decoded:
	case in.lines.Number() == 1 && hasUTF16BOM(line):
		in.warnUndecoded("the input starts with the byte order mark of UTF-16")
	case hasUTF8BOM(line):
		in.warnUndecoded(in.position() + " starts with a byte order mark (BOM)")
	case bytes.HasSuffix(line, []byte("\r")) && utf8.Valid(line):
		in.warnUndecoded(in.position() + " ends with a carriage return (CRLF)")
	}
}

func (in *pubInput) warnUndecoded(cause string) {
	in.warnedText = true
	in.note("warning: %s and is published byte for byte; use --text to read it as text, "+
		"or --text=false to silence this warning", cause)
}

// split cuts text at the key separator. The two characters \t mean themselves where they occur, and a tab otherwise.
func (in *pubInput) split(text []byte) (key, value []byte, err error) {
	key, value, found := bytes.Cut(text, in.separator)
	switch {
	case in.o.keySeparator != `\t`:
	case !found:
		key, value, found = bytes.Cut(text, []byte("\t"))
	case !in.warnedTab && bytes.ContainsRune(key, '\t'):
		in.warnedTab = true
		in.note(`warning: %s is split at a literal \t, not at the tab before it; `+
			`to split at tabs only, pass a real tab (in bash, $'\t')`, in.position())
	}
	if !found {
		return nil, nil, fmt.Errorf("the key separator %q is missing", in.separator)
	}
	return key, value, nil
}
