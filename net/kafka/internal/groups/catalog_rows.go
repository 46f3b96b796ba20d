package groups

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// The catalog's table has one row per group, and one per member of the consumer protocol. Integers are big-endian. A
// text is a u32 length and that many bytes, and a list is a u32 count and that many items.
//
//	group key     name_len u16 | name
//	group value   version u8 | type u8 | epoch i32 | list of configs, each a name and a value
//	member key    name_len u16 | name | the bytes of the member id
//	member value  version u8 | cluster id, 16 bytes | epoch i32 | previous epoch i32 | rebalance_timeout_ms u32
//	              | instance id | client id | host | user | rack | assignor | pattern
//	              | list of named topics | list of matched topics | assigned | revoking
//
// The fields assigned and revoking are lists of topics. Each topic is an id of 16 bytes and a list of:
// partition u32 | epoch i32.
//
// For a classic member, the assignor field holds lines of text: classicMarker, the session timeout in milliseconds, and
// one line for each protocol.
const (
	catalogVersion = 1
	classicMarker  = "classic"
)

// groupType is the type of a Kafka group. Its values are stored, so they must not change.
type groupType uint8

const (
	classicType groupType = iota
	consumerType
	shareType
)

// String returns Kafka's name of the type.
func (t groupType) String() string { return [...]string{"classic", "consumer", "share"}[t] }

// groupRecord is the value of a group's row in the catalog. The configs map is shared and must not be modified.
type groupRecord struct {
	kind    groupType
	epoch   int32
	configs map[string]string
}

// isDefault reports whether the record describes a classic group without configs, for which no row is stored.
func (g groupRecord) isDefault() bool { return g.kind == classicType && len(g.configs) == 0 }

func (g groupRecord) row(group string) coord.Row {
	if g.isDefault() {
		return coord.Row{Key: groupKey(group)}
	}
	b := be.AppendUint32([]byte{catalogVersion, byte(g.kind)}, uint32(g.epoch))
	b = be.AppendUint32(b, uint32(len(g.configs)))
	for _, name := range slices.Sorted(maps.Keys(g.configs)) {
		b = appendText(appendText(b, name), g.configs[name])
	}
	return coord.Row{Key: groupKey(group), Value: b}
}

// memberTextFields returns pointers to a member's text fields, in the order in which its row stores them.
func memberTextFields(m *reconcile.Member, assignor *string) []*string {
	return []*string{&m.InstanceID, &m.ClientID, &m.Host, &m.User, &m.Rack, assignor, &m.TopicPattern}
}

func encodeAssignor(m *reconcile.Member) string {
	if m.Classic == nil {
		return m.Assignor
	}
	timeout := strconv.FormatInt(m.Classic.SessionTimeout.Milliseconds(), 10)
	return strings.Join(append([]string{classicMarker, timeout}, m.Classic.Protocols...), "\n")
}

func decodeAssignor(m *reconcile.Member, text string) (ok bool) {
	lines := strings.Split(text, "\n")
	if len(lines) < 3 || lines[0] != classicMarker {
		m.Assignor = text
		return true
	}
	ms, err := strconv.ParseUint(lines[1], 10, 32)
	m.Classic = &reconcile.ClassicSettings{SessionTimeout: time.Duration(ms) * time.Millisecond, Protocols: lines[2:]}
	return err == nil
}

func memberRow(cluster [16]byte, group string, change reconcile.MemberChange) coord.Row {
	row, m := coord.Row{Key: groupKey(group) + change.MemberID}, change.Member
	if m == nil {
		return row
	}
	b := append([]byte{catalogVersion}, cluster[:]...)
	b = be.AppendUint32(be.AppendUint32(b, uint32(m.Epoch)), uint32(m.PreviousEpoch))
	b = be.AppendUint32(b, uint32(m.RebalanceTimeout.Milliseconds()))
	for _, text := range memberTextFields(m, new(encodeAssignor(m))) {
		b = appendText(b, *text)
	}
	for _, names := range [][]string{m.SubscribedTopics, m.MatchedTopics} {
		b = be.AppendUint32(b, uint32(len(names)))
		for _, name := range names {
			b = appendText(b, name)
		}
	}
	row.Value = appendHeldPartitions(appendHeldPartitions(b, m.Assigned), m.Revoking)
	return row
}

func appendHeldPartitions(b []byte, held map[reconcile.Partition]int32) []byte {
	topics := groupByTopic(reconcile.SortedPartitions(held))
	b = be.AppendUint32(b, uint32(len(topics)))
	for _, t := range topics {
		b = be.AppendUint32(append(b, t.TopicID[:]...), uint32(len(t.Partitions)))
		for _, index := range t.Partitions {
			since := held[reconcile.Partition{TopicID: t.TopicID, Index: index}]
			b = be.AppendUint32(be.AppendUint32(b, uint32(index)), uint32(since))
		}
	}
	return b
}

// splitCatalogKey returns the group name and the member id in a row's key. memberID is empty for a group's own row.
// Both results are empty if the key is malformed.
func splitCatalogKey(key string) (group, memberID string) {
	if len(key) >= 2 {
		if end := 2 + int(be.Uint16([]byte(key[:2]))); end <= len(key) {
			return key[2:end], key[end:]
		}
	}
	return "", ""
}

func malformedRowError(row coord.Row) error {
	return fmt.Errorf("malformed row with key %q and a value of %d bytes", row.Key, len(row.Value))
}

// decodeGroupRecords decodes the groups' rows. It skips malformed ones and those of members.
func decodeGroupRecords(rows []coord.Row) map[string]groupRecord {
	records := map[string]groupRecord{}
	for _, row := range rows {
		group, memberID := splitCatalogKey(row.Key)
		if memberID != "" {
			continue
		}
		r := newRowReader(row.Value)
		version := r.U8()
		g := groupRecord{kind: groupType(r.U8()), epoch: int32(r.U32()), configs: map[string]string{}}
		for range r.listItems {
			name := r.text()
			g.configs[name] = r.text()
		}
		if !r.Bad && len(r.Rest) == 0 && version == catalogVersion && g.kind <= shareType && group != "" {
			records[group] = g
		}
	}
	return records
}

func decodeMember(id string, value []byte) (cluster [16]byte, m *reconcile.Member, ok bool) {
	r := newRowReader(value)
	version := r.U8()
	cluster = r.uuid()
	m = &reconcile.Member{ID: id, Epoch: int32(r.U32()), PreviousEpoch: int32(r.U32())}
	m.RebalanceTimeout = time.Duration(r.U32()) * time.Millisecond
	var assignor string
	for _, text := range memberTextFields(m, &assignor) {
		*text = r.text()
	}
	for _, names := range []*[]string{&m.SubscribedTopics, &m.MatchedTopics} {
		for range r.listItems {
			*names = append(*names, r.text())
		}
	}
	m.Assigned, m.Revoking = r.heldPartitions(), r.heldPartitions()
	return cluster, m, decodeAssignor(m, assignor) && !r.Bad && len(r.Rest) == 0 && version == catalogVersion
}

// listItems reads the count of a list, and yields once for each item. It stops early if the input is malformed.
func (r *rowReader) listItems(yield func() bool) {
	for n := r.U32(); n > 0 && !r.Bad && yield(); {
		n--
	}
}

func (r *rowReader) uuid() (id [16]byte) {
	copy(id[:], r.Take(len(id)))
	return id
}

func (r *rowReader) heldPartitions() map[reconcile.Partition]int32 {
	held := map[reconcile.Partition]int32{}
	for range r.listItems {
		topic := r.uuid()
		for range r.listItems {
			p := reconcile.Partition{TopicID: topic, Index: int32(r.U32())}
			held[p] = int32(r.U32())
		}
	}
	return held
}
