package msgjson

import (
	"bytes"
	"errors"
	"fmt"
	"io"
)

// Splitter finds the JSON objects in lines of text. They may be one to a line, indented over several lines, or the elements of
// arrays. It holds one object at a time, however long an array is, and leaves it to Decode to check the object.
type Splitter struct {
	// Read returns the next line, which is valid until the next call, and its number. After the last one the error is io.EOF.
	Read func() (line []byte, number uint64, err error)

	rest    []byte // of the current line
	number  uint64
	began   uint64
	inArray bool
	object  []byte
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
	line, number, err := s.Read()
	if err == nil {
		s.rest, s.number = line, number
	}
	return err
}

// collect returns the object with which the rest of the line begins.
func (s *Splitter) collect() ([]byte, error) {
	var state nesting
	for s.object = s.object[:0]; ; {
		n, closed := state.scan(s.rest)
		s.object, s.rest = append(s.object, s.rest[:n]...), s.rest[n:]
		switch {
		case len(s.object) > MaxLine:
			return nil, fmt.Errorf("%w, but this one is longer than %d bytes", ErrSyntax, MaxLine)
		case closed:
			return s.object, nil
		case state.inString || len(s.rest) > 0:
			return nil, errUnclosed
		}
		s.object = append(s.object, '\n')
		if err := s.advance(); errors.Is(err, io.EOF) {
			return nil, errUnclosed
		} else if err != nil {
			return nil, err
		}
	}
}

var errUnclosed = fmt.Errorf("%w, but this one lacks a closing quote or bracket", ErrSyntax)

// nesting follows the brackets of JSON text.
type nesting struct {
	depth    int
	inString bool
	previous byte // outside strings, and not a space
}

// scan reads text up to the end of the outermost object. It also stops where another object begins in the place of a member, so
// that a truncated line does not swallow those after it.
func (n *nesting) scan(text []byte) (read int, closed bool) {
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case n.inString && c == '\\':
			i++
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
