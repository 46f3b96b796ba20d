package dedupsnap

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
)

// topicIDReuseVersion is the snapshot version that is written once a journal has reused a topic id. It needs feature
// level 2. Its format is:
//
//	version u8 = 2 | purged round u64 | table of incarnations | windows as in version 1
const topicIDReuseVersion = 2

// TopicIDs says which incarnation of each reused topic id a journal's records and deduplication windows belong to.
type TopicIDs struct {
	Incarnations incarnation.Table
	// PurgedRound is the number of the last round in this node's journal that may hold records of earlier incarnations.
	PurgedRound uint64
}

func (t TopicIDs) empty() bool { return t.Incarnations.Empty() && t.PurgedRound == 0 }

// Wrap returns the given snapshot with t added to its header. If t is empty, it returns the snapshot unchanged. The
// snapshot must have been built by Append and AppendWindow.
func (t TopicIDs) Wrap(snapshot []byte) []byte {
	if t.empty() {
		return snapshot
	}
	head := binary.BigEndian.AppendUint64([]byte{topicIDReuseVersion}, t.PurgedRound)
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
	case data[0] == baseVersion:
		windows = data[1:]
	case data[0] != topicIDReuseVersion:
		err = fmt.Errorf("the snapshot has version %d, this build supports up to %d", data[0], topicIDReuseVersion)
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
