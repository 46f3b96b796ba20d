package textio

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
)

const lineBuffer = 1 << 20

// Lines splits a stream at newlines. The last line needs none.
type Lines struct {
	r      *bufio.Reader
	long   []byte // a line that did not fit r's buffer
	limit  int
	text   bool
	number uint64
}

// RawLines reads lines of at most limit bytes and keeps every byte except the newline. Empty lines are lines.
func RawLines(r io.Reader, limit int) *Lines {
	return &Lines{r: bufio.NewReaderSize(r, lineBuffer), limit: limit}
}

// TextLines reads lines of at most limit bytes of UTF-8 through NewReader. It drops blank lines, trailing carriage
// returns, and a BOM at the start of any line, where concatenating files leaves one.
func TextLines(r io.Reader, limit int) *Lines {
	l := RawLines(NewReader(r), limit)
	l.text = true
	return l
}

// Number is the position in the input, from 1, of the line that Next returned last.
func (l *Lines) Number() uint64 { return l.number }

// Next returns the next line, valid until the next call, and io.EOF after the last one. Other errors name the line.
func (l *Lines) Next() ([]byte, error) {
	for {
		line, err := l.read()
		if errors.Is(err, io.EOF) {
			return nil, io.EOF
		}
		l.number++
		if err == nil && l.text {
			line = bytes.TrimRight(bytes.TrimPrefix(line, []byte(utf8BOM)), "\r")
			if Blank(line) {
				continue
			}
			if !IsText(line) {
				err = ErrEncoding
			}
		}
		switch {
		case errors.Is(err, ErrTooLarge), len(line) > l.limit:
			return nil, fmt.Errorf("line %d is %w: the limit is %d bytes", l.number, ErrTooLarge, l.limit)
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", l.number, err)
		}
		return line, nil
	}
}

// Blank reports whether a line holds only white space.
func Blank(line []byte) bool { return len(bytes.TrimSpace(line)) == 0 }

// read returns the next line as it is. It gives up on one that could not fit the limit even without a BOM and a CR.
func (l *Lines) read() ([]byte, error) {
	l.long = l.long[:0]
	for {
		part, err := l.r.ReadSlice('\n')
		switch {
		case err == nil:
			part = part[:len(part)-1]
		case errors.Is(err, bufio.ErrBufferFull):
			l.long = append(l.long, part...)
			if len(l.long) > l.limit+len(utf8BOM+"\r") {
				return nil, ErrTooLarge
			}
			continue
		case !errors.Is(err, io.EOF), len(part)+len(l.long) == 0:
			return nil, err
		}
		if len(l.long) == 0 {
			return part, nil
		}
		l.long = append(l.long, part...)
		return l.long, nil
	}
}

// FirstSecret returns the first line that is neither blank nor a comment. As for DecodeSecret, a line that stands alone
// is the secret even if it starts with "#". The result is empty if there is no such line.
func (l *Lines) FirstSecret() ([]byte, error) {
	var comment []byte
	for comments := 0; ; {
		line, err := l.Next()
		switch {
		case errors.Is(err, io.EOF) && comments == 1:
			return comment, nil
		case errors.Is(err, io.EOF):
			return nil, nil
		case err != nil:
			return nil, err
		case isComment(line):
			comment = bytes.Clone(line)
			comments++
		case !Blank(line):
			return line, nil
		}
	}
}

func isComment(line []byte) bool { return bytes.HasPrefix(bytes.TrimSpace(line), []byte("#")) }
