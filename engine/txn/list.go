package txn

import (
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// listIndex orders a journal's transactions by id for TX_LIST. The first listing builds the index. Keeping it up to
// date takes work, so it is dropped again after about as many changes as it has entries. Entries hold keys instead of
// pointers, so that they do not keep the messages of ended transactions in memory.
type listIndex struct {
	entries          []indexEntry // nil until it is built
	sortedLen        int          // number of entries at the front that are sorted
	changesUntilDrop int          // number of changes after which the index is dropped
}

type indexEntry struct {
	id  protocol.TxID
	key string
}

func (x *listIndex) add(tx *transaction) {
	x.countChange()
	if x.entries != nil {
		x.entries = append(x.entries, indexEntry{tx.id, tx.key})
	}
}

func (x *listIndex) countChange() {
	x.changesUntilDrop--
	if x.changesUntilDrop <= 0 {
		*x = listIndex{}
	}
}

// entriesAfter returns the entries that follow id, in order. Some may be of transactions that have ended.
func (x *listIndex) entriesAfter(id protocol.TxID, open map[string]*transaction) []indexEntry {
	if x.entries == nil {
		x.entries, x.changesUntilDrop = make([]indexEntry, 0, len(open)), len(open)+protocol.MaxTxListLen
		for key, tx := range open {
			x.entries = append(x.entries, indexEntry{tx.id, key})
		}
	}
	byID := func(a, b indexEntry) int { return a.id.Compare(b.id) }
	if added := x.entries[x.sortedLen:]; len(added) > 0 { // new ids are nearly always the highest
		from, _ := slices.BinarySearchFunc(x.entries[:x.sortedLen], slices.MinFunc(added, byID), byID)
		slices.SortFunc(x.entries[from:], byID)
		x.sortedLen = len(x.entries)
	}
	return x.entries[sort.Search(len(x.entries), func(i int) bool { return x.entries[i].id.Compare(id) > 0 }):]
}

// selectListPage selects the transactions for a TX_LIST by merging the indexes of all journals.
func (t *Manager) selectListPage(m *protocol.TxList) (page []*transaction) {
	rest := make([][]indexEntry, len(t.allManagers))
	for i, peer := range t.allManagers {
		rest[i] = peer.listIndex.entriesAfter(m.After, peer.openByKey)
	}
	for len(page) < protocol.MaxTxListLen {
		first := -1
		for i := range rest {
			if len(rest[i]) > 0 && (first < 0 || rest[i][0].id.Compare(rest[first][0].id) < 0) {
				first = i
			}
		}
		if first < 0 {
			break
		}
		e := rest[first][0]
		rest[first] = rest[first][1:]
		// A prepare that was refused and repeated may have two entries.
		tx := t.allManagers[first].openByKey[e.key]
		if tx != nil && tx.id == e.id && t.matchesList(tx, m) && (page == nil || page[len(page)-1] != tx) {
			page = append(page, tx)
		}
	}
	return page
}

// matchesList reports whether a TX_LIST asks for tx.
func (t *Manager) matchesList(tx *transaction, m *protocol.TxList) bool {
	_, live := t.topicIfExists(&tx.producerScope)
	return live && tx.state != preparing && (m.TopicID == protocol.AllTopics || m.TopicID == uint32(tx.topic)) &&
		(len(m.Group) == 0 || string(m.Group) == tx.producerGroupName)
}

// onList responds with the next page of the pending transactions of all journals.
func (t *Manager) onList(r *port.Request, m *protocol.TxList) {
	if m.TopicID == protocol.AllTopics {
		if !t.requireWritable(r) {
			return
		}
	} else if _, ok := t.requireTopic(r, m.TopicID, protocol.UnknownIncarnation, 0); !ok {
		return
	}
	var result protocol.TxListResult
	for _, tx := range t.selectListPage(m) {
		topic, _ := t.topicIfExists(&tx.producerScope)
		message := tx.message()
		result.Entries = append(result.Entries, protocol.TxEntry{
			ID: tx.id, Partition: tx.partition, Checks: tx.checksTowardLimit, PreparedMs: tx.preparedMs,
			ValueLen: uint32(len(message.Value)), Topic: []byte(topic.Name),
			Group: []byte(tx.producerGroupName), Key: message.Key,
		})
	}
	t.Responder.Reply(r.Client, r.Req, result.AppendOK(nil))
}
