package format

import (
	"encoding/binary"
	"errors"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/ring"
)

var errStateValue = errors.New("the state is impossible")

// A slot file holds one small state in two slots of 4096 bytes, both with the same content: every save writes one, durably,
// then the other. So a save that is cut short leaves at least the state before it, and once a save has been acknowledged
// the loss of either slot costs nothing. A slot has 128 bytes and is zero behind them:
//
//	 0  the format's magic, its version, and what it says of itself
//	 8  u64 generation: of two slots that differ the higher one counts
//	16  the state
//	120 u64 xxhash64 of bytes 0 to 120
const (
	StateSlots     = 2
	StateSlotLen   = ring.BlockSize
	StateUsed      = 128
	StateGenOffset = 8
	StateSumOffset = 120
)

// StateFormat is what tells the formats of slot files apart.
type StateFormat struct {
	Magic   string
	Version uint8
}

// Check tells whether b is a whole slot of the format.
func (f StateFormat) Check(path string, b []byte) (ok bool, err error) {
	if string(b[:len(f.Magic)]) != f.Magic || binary.BigEndian.Uint64(b[StateSumOffset:]) != xxhash.Sum64(b[:StateSumOffset]) {
		return false, nil
	}
	switch v := b[len(f.Magic)]; {
	case v > f.Version:
		return false, &VersionError{Path: path, Version: v, Supported: f.Version, Intact: true}
	case v == 0 || !AllZero(b[StateUsed:StateSlotLen]): // a newer version may use more of the slot
		return false, nil
	}
	return true, nil
}

// Seal puts what every slot has into b, which holds the state.
func (f StateFormat) Seal(b []byte, generation uint64) {
	copy(b, f.Magic)
	if b[len(f.Magic)] == 0 { // a state may have chosen an older version
		b[len(f.Magic)] = f.Version
	}
	binary.BigEndian.PutUint64(b[StateGenOffset:], generation)
	binary.BigEndian.PutUint64(b[StateSumOffset:], xxhash.Sum64(b[:StateSumOffset]))
}
