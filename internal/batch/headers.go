package batch

import (
	"encoding/binary"
	"iter"
	"unicode/utf8"
)

// The reserved header names. Each may appear once in a message, with a value that is not empty.
const (
	TagHeader = "mortarmq-tag"
	IDHeader  = "mortarmq-id"
)

// KeyHeader holds, in a dead letter, a key that is longer than protocol.MaxKeyLen.
const KeyHeader = "mortarmq-key"

const reservedPrefixLen = len("mortarmq-")

// isReservedName reports whether a header's name begins like those that mean something to the broker, in any case and
// with a hyphen or an underscore.
func isReservedName(name []byte) bool {
	const (
		product   = 0x6d6f727461726d71 // "mortarmq"
		lowerCase = 0x2020202020202020
	)
	return len(name) >= reservedPrefixLen && binary.BigEndian.Uint64(name)|lowerCase == product &&
		(name[8] == '-' || name[8] == '_')
}

// Headers is a message's encoded header list, beginning with its count. It is empty if the message has no headers.
type Headers []byte

// AppendHeaderCount starts a list of n headers, n > 0. The caller appends that many.
func AppendHeaderCount(dst []byte, n int) []byte { return binary.AppendVarint(dst, int64(n)) }

// AppendHeader appends one header. A nil value is null.
func AppendHeader(dst []byte, name string, value []byte) []byte {
	return appendBytes(append(binary.AppendVarint(dst, int64(len(name))), name...), value)
}

// With returns the list with one more header at its end. It is built in buf, which must not overlap h.
func (h Headers) With(buf []byte, name string, value []byte) Headers {
	count, visible, excess := h.split()
	buf = AppendHeaderCount(buf[:0], int(count)+1)
	return append(AppendHeader(append(buf, visible...), name, value), excess...)
}

// All yields names and values in order, the reserved ones included and the excess left out.
// It stops at a malformed header.
func (h Headers) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for n, off := readVarint(h, 0); n > 0; n-- {
			var name, value []byte
			name, off = readBytes(h, off)
			if value, off = readBytes(h, off); off < 0 || !yield(name, value) {
				return
			}
		}
	}
}

// Get returns the value of the first header called name, or nil.
func (h Headers) Get(name string) []byte {
	for n, value := range h.All() {
		if string(n) == name {
			return value
		}
	}
	return nil
}

// headerForm says which lists of headers are valid.
type headerForm uint8

const (
	boundedHeaders   headerForm = iota // within MaxHeaders and MaxHeadersLen
	unboundedHeaders                   // as Kafka producers send them
	foldedHeaders                      // as stored: with excess headers, and with those that the broker adds
)

func (h Headers) checkLimits() error {
	if len(h) > MaxHeadersLen {
		return overLimit("the headers' size in bytes", len(h), MaxHeadersLen)
	}
	if count, _ := readVarint(h, 0); count > MaxHeaders {
		return overLimit("the header count", count, MaxHeaders)
	}
	return nil
}

// headerFindings is what a check of a header list has noticed.
type headerFindings struct {
	tag                                []byte
	hasReservedName, hasScheduleHeader bool
}

// check verifies a list.
func (h Headers) check(form headerForm) (found headerFindings, err error) {
	if len(h) == 0 {
		return found, nil
	}
	if form == boundedHeaders {
		if err := h.checkLimits(); err != nil {
			return found, err
		}
	}
	count, off := readVarint(h, 0)
	var name, value, id []byte
	for i := range count {
		name, off = readBytes(h, off)
		value, off = readBytes(h, off)
		found.hasReservedName = found.hasReservedName || isReservedName(name)
		switch {
		case off < 0 || name == nil:
			err = invalid("header %d is malformed", i)
		case string(name) == TagHeader:
			found.tag, err = value, checkReserved("tag", found.tag, value, MaxTagLen)
		case string(name) == IDHeader:
			id, err = value, checkReserved("id", id, value, MaxIDLen)
		case isScheduleHeader(name):
			found.hasScheduleHeader = true
		case !utf8.Valid(name):
			err = invalid("the name of header %d is not UTF-8", i)
		case found.hasReservedName && IsMisspelledDelay(name):
			found.hasScheduleHeader = true
		}
		if err != nil {
			return found, err
		}
	}
	if form == foldedHeaders && count >= 0 && off > 0 && off < len(h) {
		return found, checkExcess(h[off:], count)
	}
	if count <= 0 || off != len(h) {
		return found, invalid("the header count %d does not match the headers", count)
	}
	return found, nil
}

func checkReserved(what string, previous, value []byte, limit int) error {
	switch {
	case len(value) > limit:
		return overLimit("the "+what+"'s size in bytes", len(value), limit)
	case previous != nil:
		return invalid("the message has more than one %s", what)
	case len(value) == 0 || !utf8.Valid(value):
		return invalid("the %s is empty or not UTF-8", what)
	}
	return nil
}
