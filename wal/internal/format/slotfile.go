package format

import (
	"encoding/binary"
	"errors"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/ring"
)

var errImpossibleState = errors.New("the state is impossible")

// A slot file holds one small state twice, in two slots of 4096 bytes. A save durably writes one slot and then the
// other. An interrupted save therefore leaves at least the previous state, and a completed save survives the loss of
// either slot. A slot uses 128 bytes, and the rest is zero:
//
//	 0  the format's magic, its version, and bytes that the format defines
//	 8  u64 generation: if the slots differ, the higher generation wins
//	16  the state
//	120 u64 xxhash64 of bytes 0 to 120
const (
	StateSlots     = 2
	StateSlotLen   = ring.BlockSize
	StateUsed      = 128
	StateGenOffset = 8
	StateSumOffset = 120
)

// StateFormat identifies the format of a slot file.
type StateFormat struct {
	Magic   string
	Version uint8
}

// Check reports whether b is an intact slot of this format. It returns an error if the slot has a newer version.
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

// Seal adds the magic, version, generation and checksum to b, which already holds the state.
func (f StateFormat) Seal(b []byte, generation uint64) {
	copy(b, f.Magic)
	if b[len(f.Magic)] == 0 { // a state may have chosen an older version
		b[len(f.Magic)] = f.Version
	}
	binary.BigEndian.PutUint64(b[StateGenOffset:], generation)
	binary.BigEndian.PutUint64(b[StateSumOffset:], xxhash.Sum64(b[:StateSumOffset]))
}
