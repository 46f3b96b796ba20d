package batch

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/klauspost/compress/zstd"
)

// Compressed bodies are stored as sent, so every consumer's decoder must read what the broker's decoder has read. This
// file covers the two formats in which they differ.

var le = binary.LittleEndian

// CheckLZ4 returns an error unless body is what Kafka's Java client reads: exactly one LZ4 frame, with independent
// blocks and no dictionary. It does not decompress.
func CheckLZ4(body []byte) error {
	const (
		magic                                          = 0x184d2204
		version, independent                           = 0x40, 0x20
		blockChecksums, contentSize, contentChecksum   = 0x10, 0x08, 0x04
		optional                                       = independent | blockChecksums | contentSize | contentChecksum
		blockSizeMask, descriptorLen, uncompressedFlag = 0x70, 7, 1 << 31
	)
	if len(body) < descriptorLen || le.Uint32(body) != magic {
		return errors.New("the data does not begin with an LZ4 frame")
	}
	flags := body[4]
	switch {
	case flags&^optional != version || body[5]&^blockSizeMask != 0:
		return errors.New("the frame has a dictionary, or flags that are unknown")
	case flags&independent == 0:
		return errors.New("the frame has linked blocks, which Kafka consumers cannot read; use independent blocks")
	}
	ifSet := func(flag byte, n int64) int64 {
		if flags&flag == 0 {
			return 0
		}
		return n
	}
	for off := descriptorLen + ifSet(contentSize, 8); off+4 <= int64(len(body)); {
		size := int64(le.Uint32(body[off:]) &^ uncompressedFlag)
		if off += 4; size == 0 {
			if off+ifSet(contentChecksum, 4) == int64(len(body)) {
				return nil
			}
			break
		}
		off += size + ifSet(blockChecksums, 4)
	}
	return errors.New("the frame does not end where the batch does")
}

// narrowZstdWindows lowers, in place, each window that the frames of body declare to at most maxZstdWindow.
//
// A streaming encoder declares its level's window, 32 MiB at level 20, however little it then writes. Native clients
// refuse that. No batch is long enough to need it, and no checksum covers the declaration. Malformed frames are left to
// the decoder.
//
// It returns the bits of the body's CRC-32C that this changes.
func narrowZstdWindows(body []byte) (sumChange uint32) {
	const (
		windowAt, widestWindow = 5, (24 - 10) << 3 // the exponent, less 10, of maxZstdWindow
		blockHeaderLen, rle    = 3, 1
	)
	var h zstd.Header
	for off := int64(0); off < int64(len(body)) && h.Decode(body[off:]) == nil; {
		if h.Skippable {
			off += int64(h.HeaderSize) + int64(h.SkippableSize)
			continue
		}
		if !h.SingleSegment && h.WindowSize > maxZstdWindow {
			window, rest := body[off+windowAt:][:1], body[off+windowAt+1:]
			before := crc32.Checksum(window, castagnoli)
			window[0] = widestWindow
			sumChange ^= shiftChecksum(before^crc32.Checksum(window, castagnoli), len(rest))
		}
		off += int64(h.HeaderSize)
		for last := false; !last; {
			if off+blockHeaderLen > int64(len(body)) {
				return sumChange
			}
			block := int64(le.Uint16(body[off:])) | int64(body[off+2])<<16
			size := block >> 3
			if block>>1&3 == rle {
				size = 1
			}
			off, last = off+blockHeaderLen+size, block&1 != 0
		}
		if h.HasCheckSum {
			off += 4
		}
	}
	return sumChange
}
