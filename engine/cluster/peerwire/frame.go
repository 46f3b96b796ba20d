package peerwire

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"
)

// These bound the protocol versions of this build. Two nodes use the highest version that both support.
//
// To change a frame or add a kind, raise NewestVersion, and let package net/peer use the change only on a connection
// whose version has it.
const (
	// OldestVersion is the version of OldestRelease.
	OldestVersion = 10
	NewestVersion = 10
)

// OldestRelease is the oldest release that can run in one cluster with this build.
const OldestRelease = "0.9.0"

const (
	// HeaderLen is the length in bytes of a frame's header.
	HeaderLen = 16
	// MaxBody is the maximum size of a frame's body in bytes. It fits the largest round or piece of a catch-up,
	// together with the fields before it.
	MaxBody = 20 << 20

	magic = 0xB7

	versionOffset  = 1
	kindOffset     = 2
	flagsOffset    = 3
	bodyLenOffset  = 4
	checksumOffset = 8
)

// FlagS2 marks a compressed body: the uncompressed length as a u32, and then an S2 block.
const FlagS2 = 1 << 0

const knownFlags = FlagS2

// Kind is a frame's kind. Each kind is sent on one of the connections between two nodes; see Lane.
type Kind uint8

// The frame kinds. Those below 16 belong to the transport, and appear on every lane.
const (
	KindHello     Kind = 1 // handshake, see package net/peer
	KindChallenge Kind = 2
	KindProof     Kind = 3
	KindWelcome   Kind = 4
	KindRefuse    Kind = 5
	KindPing      Kind = 8
	KindPong      Kind = 9

	KindMessage Kind = 16 // lane control: a message of replica.Node
	KindStatus  Kind = 17
	KindClock   Kind = 18

	KindAppend  Kind = 32 // lane log
	KindFlushed Kind = 33
	KindReject  Kind = 34

	KindFetch         Kind = 48 // lane bulk
	KindFetched       Kind = 49
	KindFetchEnd      Kind = 50
	KindCatchup       Kind = 51
	KindRecords       Kind = 52
	KindSkip          Kind = 53
	KindSnapshot      Kind = 54
	KindCatchupDone   Kind = 55
	KindCatchupAck    Kind = 56
	KindCatchupCancel Kind = 57
	KindBehind        Kind = 58
	KindTrimmed       Kind = 59
	KindCall          Kind = 60
	KindReply         Kind = 61
)

var kindNames = map[Kind]string{
	KindHello: "HELLO", KindChallenge: "CHALLENGE", KindProof: "PROOF", KindWelcome: "WELCOME", KindRefuse: "REFUSE",
	KindPing: "PING", KindPong: "PONG", KindMessage: "MESSAGE", KindAppend: "APPEND", KindFlushed: "FLUSHED",
	KindReject: "REJECT", KindFetch: "FETCH", KindFetched: "FETCHED", KindFetchEnd: "FETCH_END", KindCatchup: "CATCHUP",
	KindRecords: "RECORDS", KindSkip: "SKIP", KindSnapshot: "SNAPSHOT", KindCatchupDone: "CATCHUP_DONE",
	KindCatchupAck: "CATCHUP_ACK", KindCatchupCancel: "CATCHUP_CANCEL", KindBehind: "BEHIND", KindTrimmed: "TRIMMED",
	KindStatus: "STATUS", KindClock: "CLOCK", KindCall: "CALL", KindReply: "REPLY",
}

// String returns the kind's name.
func (k Kind) String() string {
	if name, ok := kindNames[k]; ok {
		return name
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Lane is a class of traffic between two nodes. Lanes share no connection, which avoids head-of-line blocking.
type Lane uint8

// The lanes.
const (
	// Control carries the messages of replica.Node: a heartbeat must not wait behind a round.
	Control Lane = iota
	// Log carries APPEND, FLUSHED and REJECT. It can have several connections; see LogLink.
	Log
	// Bulk carries FETCH, CATCHUP, CALL and their responses.
	Bulk
	// Lanes is the number of lanes.
	Lanes
)

// String returns the lane's name.
func (l Lane) String() string {
	switch l {
	case Control:
		return "control"
	case Log:
		return "log"
	case Bulk:
		return "bulk"
	default:
		return fmt.Sprintf("lane %d", uint8(l))
	}
}

// Header is a frame's header.
type Header struct {
	Version uint8
	Kind    Kind
	// Flags holds FlagS2.
	Flags uint8
	// Len is the length in bytes of the body.
	Len int
	// Sum is the checksum of header and body.
	Sum uint64
}

// Errors from decoding a frame.
var (
	ErrMagic    = errors.New("not a MortarMQ peer frame")
	ErrFlags    = errors.New("the frame has unknown flags")
	ErrLen      = errors.New("the frame exceeds the maximum length")
	ErrChecksum = errors.New("the frame's checksum does not match")
	// ErrBody says that a body contradicts its kind's layout.
	ErrBody = errors.New("the frame's body is malformed")
)

// ParseHeader decodes the header at the beginning of b, which must hold at least HeaderLen bytes. The caller validates
// the version and the kind.
func ParseHeader(b []byte) (Header, error) {
	h := Header{
		Version: b[versionOffset],
		Kind:    Kind(b[kindOffset]),
		Flags:   b[flagsOffset],
		Sum:     binary.BigEndian.Uint64(b[checksumOffset:]),
	}
	size := binary.BigEndian.Uint32(b[bodyLenOffset:])
	switch {
	case b[0] != magic:
		return h, ErrMagic
	case h.Flags&^knownFlags != 0:
		return h, ErrFlags
	case size > MaxBody:
		return h, fmt.Errorf("%w: %d bytes", ErrLen, size)
	}
	h.Len = int(size)
	return h, nil
}

// PutHeader encodes all of h but the checksum into the first HeaderLen bytes of b.
func PutHeader(b []byte, h *Header) {
	b[0], b[versionOffset], b[kindOffset], b[flagsOffset] = magic, h.Version, byte(h.Kind), h.Flags
	binary.BigEndian.PutUint32(b[bodyLenOffset:], uint32(h.Len))
}

// Hasher computes the checksums of one connection's frames in one direction. The zero value is for the handshake.
type Hasher struct {
	digest     xxhash.Digest
	seed       uint64
	headerOnly bool
}

// Seed sets the connection's checksum seed, so that a frame from another connection fails the check.
func (s *Hasher) Seed(seed uint64) { s.seed = seed }

// SkipBodies makes the checksums cover only the headers, for a connection that detects damage by itself.
func (s *Hasher) SkipBodies() { s.headerOnly = true }

// Sum returns the checksum of a frame, which covers the header's first 8 bytes and the body. The body may be split
// between the parameters body and rest.
func (s *Hasher) Sum(header, body, rest []byte) uint64 {
	return s.SumPieces(header, body, [][]byte{rest})
}

// SumPieces is Sum for a body whose rest is in several pieces.
func (s *Hasher) SumPieces(header, body []byte, rest [][]byte) uint64 {
	s.digest.ResetWithSeed(s.seed)
	_, _ = s.digest.Write(header[:checksumOffset]) // never fails
	if s.headerOnly {
		return s.digest.Sum64()
	}
	_, _ = s.digest.Write(body)
	for _, piece := range rest {
		_, _ = s.digest.Write(piece)
	}
	return s.digest.Sum64()
}

// PutSum stores the checksum in the header at the beginning of b.
func PutSum(b []byte, sum uint64) { binary.BigEndian.PutUint64(b[checksumOffset:], sum) }

// Carries reports whether frames of kind k belong on this lane. It returns false for the frames of the handshake.
func (l Lane) Carries(k Kind) bool {
	switch {
	case k == KindPing || k == KindPong:
		return true
	case l == Control:
		return k == KindMessage || k == KindStatus || k == KindClock
	case l == Log:
		return k >= KindAppend && k <= KindReject
	default:
		return l == Bulk && k >= KindFetch && k <= KindReply
	}
}
