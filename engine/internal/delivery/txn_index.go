package delivery

import (
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/protocol"
)

// txIndex orders a loop's transactions by id for TX_LIST. It is built by the first listing and dropped after as many
// changes as it has entries, so a broker on which nobody lists pays nothing. Entries hold keys, not the transactions,
// so that those which have ended pin no message.
type txIndex struct {
	entries []txIndexEntry // nil until it is built
	sorted  int            // leading entries that are in order
	left    int            // changes until it is dropped
}

type txIndexEntry struct {
	id  protocol.TxID
	key string
}

func (x *txIndex) add(tx *transaction) {
	if x.changed(); x.entries != nil {
		x.entries = append(x.entries, txIndexEntry{tx.id, tx.key})
	}
}

func (x *txIndex) changed() {
	if x.left--; x.left <= 0 {
		*x = txIndex{}
	}
}

// after returns the entries that follow id, in order. Some may be of transactions that have ended.
func (x *txIndex) after(id protocol.TxID, open map[string]*transaction) []txIndexEntry {
	if x.entries == nil {
		x.entries, x.left = make([]txIndexEntry, 0, len(open)), len(open)+protocol.MaxTxListLen
		for key, tx := range open {
			x.entries = append(x.entries, txIndexEntry{tx.id, key})
		}
	}
	byID := func(a, b txIndexEntry) int { return a.id.Compare(b.id) }
	if added := x.entries[x.sorted:]; len(added) > 0 { // new ids are nearly always the highest
		from, _ := slices.BinarySearchFunc(x.entries[:x.sorted], slices.MinFunc(added, byID), byID)
		slices.SortFunc(x.entries[from:], byID)
		x.sorted = len(x.entries)
	}
	return x.entries[sort.Search(len(x.entries), func(i int) bool { return x.entries[i].id.Compare(id) > 0 }):]
}

// pendingPage selects the transactions for a TX_LIST by merging the loops' indexes.
func (s *Service) pendingPage(m *protocol.TxList) (page []*transaction) {
	rest := make([][]txIndexEntry, len(s.loops))
	for i, d := range s.loops {
		rest[i] = d.txns.index.after(m.After, d.txns.open)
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
		e, t := rest[first][0], s.loops[first].txns
		rest[first] = rest[first][1:]
		// A prepare that was refused and repeated may have two entries.
		if tx := t.open[e.key]; tx != nil && tx.id == e.id && t.lists(tx, m) && (page == nil || page[len(page)-1] != tx) {
			page = append(page, tx)
		}
	}
	return page
}

// lists reports whether a TX_LIST asks for tx.
func (t *transactions) lists(tx *transaction, m *protocol.TxList) bool {
	_, live := t.liveTopic(&tx.txScope)
	return live && tx.state != txPreparing && (m.TopicID == protocol.AllTopics || m.TopicID == uint32(tx.topic)) &&
		(len(m.Group) == 0 || string(m.Group) == tx.group)
}
