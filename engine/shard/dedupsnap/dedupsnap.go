// Package dedupsnap encodes snapshots of the producers' deduplication windows. A snapshot is the payload of an MMDD
// file, which adds the checksum. The engine writes and reads snapshots, and the command line's dump reads them.
//
// This package is part of the broker and is not meant for applications, which use package client.
//
//	 0      1
//	+------+--------------------------------------------+----
//	|ver   |window                                      |window ...
//	|u8 = 1|                                            |
//	+------+--------------------------------------------+----
//
//	window:
//	 0       2           4            12         16
//	+-------+-----------+------------+----------+-------------------------------------+----
//	|topic  |partition  |producer_id |runs n    |producer_seq u64, sequence u64,      |
//	|u16    |u16        |u64         |u32, >= 1 |count u64, >= 1                      | n times
//	+-------+-----------+------------+----------+-------------------------------------+----
//
// All numbers are big-endian. A run says that count consecutive messages, starting with producer_seq, were stored at
// consecutive sequences starting with sequence. A window's runs are contiguous, oldest first. Windows come least
// recently used first. A window with producer_id 0 marks the sequence up to which a partition was restored.
package dedupsnap

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

const (
	baseVersion           = 1
	windowHeaderLen       = 16
	encodedSequenceRunLen = 24
)

// Window is the deduplication state of one producer in one partition.
type Window struct {
	Topic, Partition uint16
	ProducerID       uint64
	// Runs says where the producer's recent messages were stored, oldest first. There is at least one Run, and the runs
	// cover consecutive producer sequence numbers.
	Runs []Run
}

// Run says that Count consecutive messages of a producer, starting with its number ProducerSeq, were stored at
// consecutive sequences of the partition, starting with Sequence.
type Run struct{ ProducerSeq, Sequence, Count uint64 }

// Last returns the run's last producer_seq.
func (r Run) Last() uint64 { return r.ProducerSeq + r.Count - 1 }

// Append appends the header of a snapshot to dst. Call AppendWindow for each window afterwards.
func Append(dst []byte) []byte { return append(dst, baseVersion) }

// AppendWindow appends the encoding of one producer's deduplication state to dst. It does not keep w.
func AppendWindow(dst []byte, w *Window) []byte {
	dst = binary.BigEndian.AppendUint16(dst, w.Topic)
	dst = binary.BigEndian.AppendUint16(dst, w.Partition)
	dst = binary.BigEndian.AppendUint64(dst, w.ProducerID)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(w.Runs)))
	for _, r := range w.Runs {
		dst = binary.BigEndian.AppendUint64(dst, r.ProducerSeq)
		dst = binary.BigEndian.AppendUint64(dst, r.Sequence)
		dst = binary.BigEndian.AppendUint64(dst, r.Count)
	}
	return dst
}

// Newest returns the highest snapshot version that Decode reads.
func Newest() uint8 { return topicIDReuseVersion }

// Decode calls visit for each window of a snapshot, in order. The window is valid until visit returns. Decode stops at
// the first malformed window or error from visit, and returns that error.
func Decode(data []byte, visit func(w *Window) error) error {
	_, data, err := decodeHeader(data)
	if err != nil {
		return err
	}
	var w Window
	for len(data) > 0 {
		if len(data) < windowHeaderLen {
			return errors.New("producer deduplication state: the snapshot ends inside a window's header")
		}
		w.Topic, w.Partition = binary.BigEndian.Uint16(data), binary.BigEndian.Uint16(data[2:])
		w.ProducerID = binary.BigEndian.Uint64(data[4:])
		n := uint64(binary.BigEndian.Uint32(data[12:]))
		data = data[windowHeaderLen:]
		if n == 0 || n > uint64(len(data))/encodedSequenceRunLen {
			return fmt.Errorf("producer deduplication state: %d runs of %v do not fit in the snapshot", n, &w)
		}
		w.Runs = w.Runs[:0]
		for range n {
			r := Run{binary.BigEndian.Uint64(data), binary.BigEndian.Uint64(data[8:]), binary.BigEndian.Uint64(data[16:])}
			if !r.validAfter(w.Runs) {
				return fmt.Errorf("producer deduplication state: the runs of %v are not contiguous", &w)
			}
			w.Runs = append(w.Runs, r)
			data = data[encodedSequenceRunLen:]
		}
		if err := visit(&w); err != nil {
			return err
		}
	}
	return nil
}

// validAfter reports whether r is valid and continues the producer sequence numbers of the last element of runs.
func (r Run) validAfter(runs []Run) bool {
	if r.ProducerSeq == 0 || r.Sequence == 0 || r.Count == 0 || r.Count > math.MaxUint64-max(r.ProducerSeq, r.Sequence) {
		return false
	}
	return len(runs) == 0 || r.ProducerSeq == runs[len(runs)-1].Last()+1
}

// String names the window's producer.
func (w *Window) String() string {
	return fmt.Sprintf("producer %d of topic %d partition %d", w.ProducerID, w.Topic, w.Partition)
}
