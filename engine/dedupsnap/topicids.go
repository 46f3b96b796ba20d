package dedupsnap

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
)

// reuseVersion is written once a journal has reused a topic id, which needs feature level 2:
//
//	version u8 = 2 | purged round u64 | table of incarnations | windows as in version 1
const reuseVersion = 2

// TopicIDs says which topics a journal's records and producer windows belong to.
type TopicIDs struct {
	Incarnations incarnation.Table
	// PurgedRound is the last local round that may hold records of earlier incarnations.
	PurgedRound uint64
}

func (t TopicIDs) empty() bool { return t.Incarnations.Empty() && t.PurgedRound == 0 }

// Wrap returns a snapshot with t and the windows of snapshot, which was built by Append and AppendWindow.
func (t TopicIDs) Wrap(snapshot []byte) []byte {
	if t.empty() {
		return snapshot
	}
	head := binary.BigEndian.AppendUint64([]byte{reuseVersion}, t.PurgedRound)
	return append(t.Incarnations.Append(head), snapshot[1:]...)
}

// DecodeTopicIDs reads what Wrap added to a snapshot.
func DecodeTopicIDs(data []byte) (TopicIDs, error) {
	t, _, err := decodeHeader(data)
	return t, err
}

func decodeHeader(data []byte) (t TopicIDs, windows []byte, err error) {
	switch {
	case len(data) == 0:
		err = errors.New("the snapshot is empty")
	case data[0] == version:
		windows = data[1:]
	case data[0] != reuseVersion:
		err = fmt.Errorf("the snapshot has version %d, this build supports up to %d", data[0], reuseVersion)
	case len(data) < 1+8:
		err = errors.New("the snapshot ends inside its header")
	default:
		t.PurgedRound = binary.BigEndian.Uint64(data[1:])
		t.Incarnations, windows, err = incarnation.Decode(data[1+8:])
		if err == nil && t.empty() {
			err = errors.New("the snapshot has version 2 but no reused topic ids")
		}
	}
	if err != nil {
		return TopicIDs{}, nil, fmt.Errorf("producer deduplication state: %w", err)
	}
	return t, windows, nil
}
