package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// readyList is a queue of the readers that may have something to deliver. A reader is in at most one such list. The
// list is doubly linked because a reader must be removed from any position when its consumer loses the partition.
type readyList struct {
	head, tail *groupReader
	length     int
}

func (l *readyList) push(rd *groupReader) {
	rd.inReadyList, rd.prev, rd.next = true, l.tail, nil
	if l.tail == nil {
		l.head = rd
	} else {
		l.tail.next = rd
	}
	l.tail = rd
	l.length++
}

// pushFirst puts rd at the front.
func (l *readyList) pushFirst(rd *groupReader) {
	if l.length == 0 {
		l.push(rd)
		return
	}
	rd.inReadyList, rd.prev, rd.next = true, nil, l.head
	l.head.prev = rd
	l.head = rd
	l.length++
}

func (l *readyList) pop() *groupReader {
	rd := l.head
	l.remove(rd)
	return rd
}

func (l *readyList) remove(rd *groupReader) {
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
	rd.inReadyList, rd.prev, rd.next = false, nil, nil
	l.length--
}

// creditWaitHeap holds a consumer's readers whose next messages are larger than its available credit. The reader with
// the smallest message is first, so that a PULL or a CREDIT does not have to try every reader.
type creditWaitHeap = container.Heap[*groupReader]

func (rd *groupReader) Before(o *groupReader) bool { return rd.neededBytes < o.neededBytes }
func (rd *groupReader) Moved(place int)            { rd.creditWaitIndex = int32(place) }

// makeReady moves a reader to con.readyReaders unless it is there already.
func (con *consumer) makeReady(rd *groupReader) {
	switch {
	case rd.inReadyList:
		return
	case rd.creditWaitIndex > 0:
		con.creditWaiters.Remove(int(rd.creditWaitIndex) - 1) // its next message may have changed
	}
	con.setAwaitsDiskRead(rd, false)
	con.pushReady(rd)
}

// pushReady adds a reader to con.readyReaders. The reader that has waited longest for credit (con.starvedReader) goes
// to the front.
func (con *consumer) pushReady(rd *groupReader) {
	if rd == con.starvedReader {
		con.readyReaders.pushFirst(rd)
		return
	}
	con.readyReaders.push(rd)
}

// waitForCredit makes a reader wait for credit. The parameter need is how many bytes must become available.
func (con *consumer) waitForCredit(rd *groupReader, need uint64) {
	if rd.creditWaitOrder == 0 {
		con.lastCreditWaitOrder++
		rd.creditWaitOrder = con.lastCreditWaitOrder
	}
	rd.neededBytes = need
	con.creditWaiters.Push(rd)
}

// noteReaderServed updates the consumer's tracking of its starved reader after rd had its turn. bytes is how much rd
// has delivered, which is 0 if it had nothing to deliver.
func (con *consumer) noteReaderServed(rd *groupReader, bytes uint64) {
	rd.creditWaitOrder = 0
	switch {
	case rd != con.starvedReader:
		con.bytesSentAheadOfStarved += bytes
	case bytes > 0:
		con.starvedReader, con.reservingCreditSince, con.maxWindowsAheadOfStarved = nil, 0, 1
	default:
		con.starvedReader, con.reservingCreditSince = nil, 0
	}
}

// updateStarvedReader chooses con.starvedReader, the reader that has waited longest for credit, if there is none. It
// reports whether the credit that the consumer returns must be reserved for that reader. That is the case once the
// other readers have sent maxWindowsAheadOfStarved windows while it waited. Without the reservation, a large message
// would wait until every other partition had finished its backlog.
func (con *consumer) updateStarvedReader() bool {
	if h := con.starvedReader; h != nil && h.creditWaitIndex > 0 && h.neededBytes > con.credit.windowBytes {
		con.starvedReader = nil // the window has shrunk, so the message can never fit
	}
	if con.starvedReader == nil && len(con.creditWaiters) > 0 &&
		con.creditWaiters[0].neededBytes <= con.credit.windowBytes {
		for _, rd := range con.creditWaiters {
			if rd.neededBytes <= con.credit.windowBytes &&
				(con.starvedReader == nil || rd.creditWaitOrder < con.starvedReader.creditWaitOrder) {
				con.starvedReader = rd
			}
		}
		con.bytesSentAheadOfStarved = 0
	}
	return con.starvedReader != nil && con.starvedReader.creditWaitIndex > 0 &&
		con.bytesSentAheadOfStarved >= con.maxWindowsAheadOfStarved*con.credit.windowBytes
}

// While credit is reserved for a starved reader, the consumer's other readers send nothing. The reservation ends if no
// credit is returned for creditReserveTimeout, because the member may be holding its messages until more arrive. The
// member may also just be slow, so each further reservation lasts longer, up to maxCreditReserveTimeout.
const (
	creditReserveTimeout    = 5 * time.Second
	maxCreditReserveTimeout = time.Minute
)

func (con *consumer) creditReserveDeadline() time.Duration {
	return max(con.reservingCreditSince, con.lastCreditRequestAt) +
		min(time.Duration(con.maxWindowsAheadOfStarved)*creditReserveTimeout, maxCreditReserveTimeout)
}

// reserveCreditForStarved reports whether the consumer's other readers must wait for the starved one. If so, it starts
// the reservation's timer.
func (d *Loop) reserveCreditForStarved(con *consumer) bool {
	if !con.updateStarvedReader() {
		return false
	}
	if con.reservingCreditSince == 0 {
		con.reservingCreditSince = max(d.monotonicNow, 1)
	}
	if !con.hasCreditReserveTimer {
		con.hasCreditReserveTimer = true
		d.creditReserveTimers.Add(con.creditReserveDeadline(), con)
	}
	return true
}

// expireCreditReservations resumes the consumers whose credit reservation has timed out. The starved reader goes to the
// back of the waiting readers. The other readers may then send twice as many credit windows before the next reservation
// begins.
func (d *Loop) expireCreditReservations() {
	timers := &d.creditReserveTimers
	for con, ok := timers.PopDue(d.monotonicNow); ok; con, ok = timers.PopDue(d.monotonicNow) {
		con.mu.Lock()
		switch con.hasCreditReserveTimer = false; {
		case con.reservingCreditSince == 0 || !con.updateStarvedReader():
		case con.creditReserveDeadline() > d.monotonicNow:
			con.hasCreditReserveTimer = true
			d.creditReserveTimers.Add(con.creditReserveDeadline(), con)
		default:
			con.lastCreditWaitOrder++
			con.starvedReader.creditWaitOrder = con.lastCreditWaitOrder
			con.starvedReader, con.reservingCreditSince, con.maxWindowsAheadOfStarved =
				nil, 0, min(2*con.maxWindowsAheadOfStarved, 1024)
			d.enqueueConsumer(con)
		}
		con.mu.Unlock()
	}
}

// removeFromQueues takes a reader out of con.readyReaders or con.creditWaiters, and clears its waiting state.
func (con *consumer) removeFromQueues(rd *groupReader) {
	switch {
	case rd.inReadyList:
		con.readyReaders.remove(rd)
	case rd.creditWaitIndex > 0:
		con.creditWaiters.Remove(int(rd.creditWaitIndex) - 1)
	}
	con.noteReaderServed(rd, 0)
	con.setAwaitsDiskRead(rd, false)
}

// setAwaitsDiskRead records whether a reader is waiting for a disk read, after which it will be ready.
func (con *consumer) setAwaitsDiskRead(rd *groupReader, is bool) {
	switch {
	case is && !rd.awaitsDiskRead:
		con.loadingReaderCount++
	case !is && rd.awaitsDiskRead:
		con.loadingReaderCount--
	}
	rd.awaitsDiskRead = is
}

// wakeCreditWaiters moves the readers whose next message now fits the credit to con.readyReaders.
func (con *consumer) wakeCreditWaiters() {
	for len(con.creditWaiters) > 0 && con.creditWaiters[0].neededBytes <= con.credit.availableBytes {
		rd := con.creditWaiters[0]
		con.creditWaiters.Remove(int(rd.creditWaitIndex) - 1)
		con.pushReady(rd)
	}
}
