package msgjson

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxContent bounds the characters of an object, where an escape counts as one and white space between tokens as none.
// It fits the largest message in base64, and ends the reading of a larger one long before MaxLine.
const maxContent = (protocol.MaxKeyLen + protocol.MaxValueLen) * 3 / 2

// Splitter finds the JSON objects in lines of text. They may be one to a line, indented over several lines, or the elements of
// arrays. It holds one object at a time, however long an array is, and leaves it to Decode to check the object.
type Splitter struct {
	// Read returns the next part of a line, which is valid until the next call. After the last one the error is io.EOF.
	Read func() (textio.Part, error)

	rest      []byte // of the current part
	continues bool   // the line goes on after rest
	number    uint64
	began     uint64
	inArray   bool
	object    []byte
}

// ErrSyntax is wrapped by the errors of a Splitter that are not those of Read.
var ErrSyntax = errors.New("expected one JSON object per message")

// Line returns the number of the line on which the latest object, or error, begins.
func (s *Splitter) Line() uint64 { return s.began }

// Next returns the next object, which is valid until the next call, and io.EOF after the last one.
func (s *Splitter) Next() ([]byte, error) {
	for {
		s.rest, s.began = bytes.TrimLeft(s.rest, " \t\r\n,"), s.number
		switch {
		case len(s.rest) == 0:
			if err := s.advance(); errors.Is(err, io.EOF) && s.inArray {
				return nil, fmt.Errorf("%w, but the input ends inside an array", ErrSyntax)
			} else if err != nil {
				return nil, err
			}
		case s.rest[0] == '{':
			return s.collect()
		case s.rest[0] == '[' && !s.inArray, s.rest[0] == ']' && s.inArray:
			s.rest, s.inArray = s.rest[1:], !s.inArray
		default:
			return nil, fmt.Errorf("%w, found %.32q", ErrSyntax, s.rest)
		}
	}
}

func (s *Splitter) advance() error {
	part, err := s.Read()
	if err == nil {
		s.rest, s.number, s.continues = part.Text, part.Line, part.Continues
	}
	return err
}

// collect returns the object with which the rest of the line begins.
func (s *Splitter) collect() ([]byte, error) {
	var state nesting
	for s.object = s.object[:0]; ; {
		n, closed := state.scan(s.rest)
		if state.content > maxContent || len(s.object)+n > MaxLine {
			return nil, fmt.Errorf("%w, but this one is too large: the limit of a value is %d bytes", ErrSyntax,
				protocol.MaxValueLen)
		}
		s.keep(s.rest[:n])
		s.rest = s.rest[n:]
		switch {
		case closed:
			return s.object, nil
		case len(s.rest) > 0, state.inString && !s.continues:
			return nil, errUnclosed
		case !s.continues:
			s.keep([]byte{'\n'})
		}
		if err := s.advance(); errors.Is(err, io.EOF) {
			return nil, errUnclosed
		} else if err != nil {
			return nil, err
		}
	}
}

// keep adds text to the object. It doubles the buffer, because append's smaller steps leave four times as much garbage.
func (s *Splitter) keep(text []byte) {
	if need := len(s.object) + len(text); need > cap(s.object) {
		s.object = append(make([]byte, 0, min(2*need, MaxLine+1)), s.object...)
	}
	s.object = append(s.object, text...)
}

var errUnclosed = fmt.Errorf("%w, but this one lacks a closing quote or bracket", ErrSyntax)

// nesting follows the brackets of JSON text.
type nesting struct {
	depth    int
	inString bool
	previous byte // outside strings, and not a space
	// escaped is set after a backslash in a string, and hexDigits is the number that a \u escape still lacks.
	escaped   bool
	hexDigits int
	content   int // see maxContent
}

// scan reads text up to the end of the outermost object. It also stops where another object begins in the place of a member, so
// that a truncated line does not swallow those after it.
func (n *nesting) scan(text []byte) (read int, closed bool) {
	for i, c := range text {
		if n.hexDigits > 0 {
			n.hexDigits--
		} else if !n.escaped && (n.inString || c > ' ') {
			n.content++
		}
		switch {
		case n.escaped:
			n.escaped = false
			if c == 'u' {
				n.hexDigits = 4
			}
		case n.inString && c == '\\':
			n.escaped = true
		case c == '"':
			n.inString = !n.inString
		case n.inString:
		case c == '{' && n.depth == 1 && n.previous != ':':
			return i, false
		case c == '{' || c == '[':
			n.depth++
		case c == '}' || c == ']':
			n.depth--
			if n.depth == 0 {
				return i + 1, true
			}
		}
		if c > ' ' && !n.inString {
			n.previous = c
		}
	}
	return len(text), false
}
