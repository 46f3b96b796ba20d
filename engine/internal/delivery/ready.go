package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// readyList holds the readers of a consumer that may have something to deliver, the next one first. A reader is in at most
// one; it is taken out wherever it stands, since a member may lose any of its partitions.
type readyList struct {
	head, tail *reader
	n          int
}

func (l *readyList) push(rd *reader) {
	rd.listed, rd.prev, rd.next = true, l.tail, nil
	if l.tail == nil {
		l.head = rd
	} else {
		l.tail.next = rd
	}
	l.tail = rd
	l.n++
}

// pushFirst makes rd the next one.
func (l *readyList) pushFirst(rd *reader) {
	if l.n == 0 {
		l.push(rd)
		return
	}
	rd.listed, rd.prev, rd.next = true, nil, l.head
	l.head.prev = rd
	l.head = rd
	l.n++
}

func (l *readyList) pop() *reader {
	rd := l.head
	l.remove(rd)
	return rd
}

func (l *readyList) remove(rd *reader) {
	if rd.prev == nil {
		l.head = rd.next
	} else {
		rd.prev.next = rd.next
	}
	if rd.next == nil {
		l.tail = rd.prev
	} else {
		rd.next.prev = rd.prev
	}
	rd.listed, rd.prev, rd.next = false, nil, nil
	l.n--
}

// shortHeap holds the readers of a consumer whose next messages are larger than its credit, the smallest first, so that
// neither a PULL nor a CREDIT has to try them all.
type shortHeap = container.Heap[*reader]

func (rd *reader) Before(o *reader) bool { return rd.need < o.need }
func (rd *reader) Moved(place int)       { rd.short = place }

// ready puts a reader among those that may have something to deliver.
func (con *consumer) makeReady(rd *reader) {
	switch {
	case rd.listed:
		return
	case rd.short > 0:
		con.short.Remove(rd.short - 1) // its next message may be another one
	}
	con.await(rd, false)
	con.list(rd)
}

// list puts a reader into con.ready.
func (con *consumer) list(rd *reader) {
	if rd == con.hungry {
		con.ready.pushFirst(rd)
		return
	}
	con.ready.push(rd)
}

// tooShort has a reader wait until the available credit is large enough for its next message.
func (con *consumer) tooShort(rd *reader, need uint64) {
	if rd.shortSince == 0 {
		con.shorts++
		rd.shortSince = con.shorts
	}
	rd.need = need
	con.short.Push(rd)
}

// fed notes that a reader has delivered bytes, or has nothing to deliver.
func (con *consumer) fed(rd *reader, bytes uint64) {
	rd.shortSince = 0
	switch {
	case rd != con.hungry:
		con.passed += bytes
	case bytes > 0:
		con.hungry, con.savedAt, con.windows = nil, 0, 1
	default:
		con.hungry, con.savedAt = nil, 0
	}
}

// saves tells whether the others have to wait until the credit that comes back is large enough for the next message of one that has
// waited for as long as it took them to get a window. Else a large message would wait for the end of everybody's backlog.
func (con *consumer) saves() bool {
	if h := con.hungry; h != nil && h.short > 0 && h.need > con.credit.windowBytes {
		con.hungry = nil // the window is a smaller one now
	}
	if con.hungry == nil && len(con.short) > 0 && con.short[0].need <= con.credit.windowBytes {
		for _, rd := range con.short {
			if rd.need <= con.credit.windowBytes && (con.hungry == nil || rd.shortSince < con.hungry.shortSince) {
				con.hungry = rd
			}
		}
		con.passed = 0
	}
	return con.hungry != nil && con.hungry.short > 0 && con.passed >= con.windows*con.credit.windowBytes
}

// The others wait for savePatience while no credit comes back, and the next time for longer, up to savePatienceMost: a member may hold back
// messages until more have come, or take long for each.
const (
	savePatience     = 5 * time.Second
	savePatienceMost = time.Minute
)

func (con *consumer) savesUntil() time.Duration {
	return max(con.savedAt, con.creditAt) + min(time.Duration(con.windows)*savePatience, savePatienceMost)
}

// saves is consumer.saves, for so long.
func (d *Loop) saves(con *consumer) bool {
	if !con.saves() {
		return false
	}
	if con.savedAt == 0 {
		con.savedAt = max(d.real, 1)
	}
	if !con.saving {
		con.saving = true
		d.saving.add(con.savesUntil(), con)
	}
	return true
}

// spend has those go on that have waited long enough for a large message, which gets another try ever more rarely.
func (d *Loop) spend() {
	for con, ok := d.saving.due(d.real); ok; con, ok = d.saving.due(d.real) {
		con.mu.Lock()
		switch con.saving = false; {
		case con.savedAt == 0 || !con.saves():
		case con.savesUntil() > d.real:
			con.saving = true
			d.saving.add(con.savesUntil(), con)
		default:
			con.shorts++
			con.hungry.shortSince = con.shorts
			con.hungry, con.savedAt, con.windows = nil, 0, min(2*con.windows, 1024)
			d.enqueue(con)
		}
		con.mu.Unlock()
	}
}

// unready takes a reader out of wherever it waits.
func (con *consumer) unready(rd *reader) {
	switch {
	case rd.listed:
		con.ready.remove(rd)
	case rd.short > 0:
		con.short.Remove(rd.short - 1)
	}
	con.fed(rd, 0)
	con.await(rd, false)
}

// await notes whether a reader that is not ready will be when the disk has its next message.
func (con *consumer) await(rd *reader, is bool) {
	switch {
	case is && !rd.awaited:
		con.awaited++
	case !is && rd.awaited:
		con.awaited--
	}
	rd.awaited = is
}

// credited makes those ready whose next messages the available credit is large enough for now.
func (con *consumer) credited() {
	for len(con.short) > 0 && con.short[0].need <= con.credit.bytes {
		rd := con.short[0]
		con.short.Remove(rd.short - 1)
		con.list(rd)
	}
}
