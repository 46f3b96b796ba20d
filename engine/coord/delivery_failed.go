package coord

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// failed implements deliverer. Messages are still delivered as far as they are committed, so that consumers are not
// worse off than they must be; nothing about them is put on record any more, so none of them comes a second time.
func (d *delivery) failed(code protocol.ErrorCode, text string) {
	d.refuseWaiting(code, text)
	for _, l := range d.ledgers {
		l.held, l.again, l.lazyUntil = true, math.MaxInt64, 0 // the next record is never due
		for l.proposed.Len() > 0 {
			l.proposed.Pop()
		}
	}
}

// refuseWaiting implements deliverer. The records on their way stay, without anybody who waits for them.
func (d *delivery) refuseWaiting(code protocol.ErrorCode, text string) {
	d.fetcher.Refuse(code, text)
	for _, l := range d.ledgers {
		d.refuseLedger(l, code, text)
	}
	d.refuseLong(code, text)
}

// refuseACKs implements deliverer.
func (d *delivery) refuseACKs(journal int, code protocol.ErrorCode, text string) {
	d.refuseLedger(d.ledgers[journal], code, text)
	if d.c.now >= d.refuseAt { // it takes a walk through all groups
		d.refuseAt = d.c.now + time.Second
		d.refuseLong(code, text)
	}
}

func (d *delivery) refuseLedger(l *ledgerLog, code protocol.ErrorCode, text string) {
	for l.answers.Len() > 0 {
		a := l.answers.Pop()
		d.answerNow(&a, code, text)
	}
	l.gathered = 0
	for i := range l.proposed.Len() {
		l.proposed.At(i).answers = 0
	}
}

// refuseLong answers those that wait for more than one record: resets, and NACKs whose messages become dead letters.
func (d *delivery) refuseLong(code protocol.ErrorCode, text string) {
	resets := d.resets
	d.resets = nil
	for _, rs := range resets {
		rs.done(nil, fmt.Errorf("%s: %w", text, code))
	}
	if d.office.open == 0 {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(d.groups)) {
		for rd := range d.groups[id].readers() {
			for _, seq := range slices.Sorted(maps.Keys(rd.letters)) {
				d.answerLetter(rd.letters[seq], code, text)
			}
		}
	}
}
