package ledger

import "bytes"

// A consumer may attach an error text to a NACK. The latest text of each open message is a row of ErrorTable:
//
//	key    group u16 | topic u16 | partition u16 | seq u64
//	value  the text; from feature level 6 on, it follows operatorRejectedPrefix if an operator rejected the message
//
// The row's PUT is in the same record as the message's FAIL. No DELETE item is ever written. Instead, Apply removes the
// row when the message is finished, when its cursor is reset or removed, or when newer rows fill the table.

// ErrorTable holds the error texts of failed messages. Only the ledger changes it.
const ErrorTable TableID = 10

// Bounds of a book's ErrorTable.
const (
	MaxErrorRows  = 1 << 18
	MaxErrorBytes = 32 << 20
)

// failureWithText is a queued failure with its error text.
type failureWithText struct {
	queuedFailure
	text string
}

// Explain attaches an error text of at most a few KiB to the failure that Nack or NackAfter has just queued. It does
// nothing in a broadcast group.
func (c *Cursor) Explain(text string) {
	if q := c.eventQueue; text != "" && c.key.Member == 0 {
		last := len(q.failures) - 1
		q.failuresWithText, q.failures =
			append(q.failuresWithText, failureWithText{q.failures[last], text}), q.failures[:last]
	}
}

// LastError returns the latest committed error text of an open message, or nil. The caller may keep the slice.
func (c *Cursor) LastError(seq Sequence) []byte {
	text, _ := FailureDetails(c, seq)
	return text
}

// operatorRejectedPrefix starts the error text of a message that an operator has rejected. It is not valid UTF-8, so no
// consumer's text begins with it.
const operatorRejectedPrefix = "\xff"

// MarkGivenUp records that an operator, not a consumer, has rejected seq. Call it right after Overrides.Reject. The
// message keeps its last error text.
func MarkGivenUp(c *Cursor, seq Sequence) {
	c.Explain(operatorRejectedPrefix + string(c.LastError(seq)))
}

// FailureDetails returns the same text as Cursor.LastError, and whether an operator has rejected the message (see
// MarkGivenUp).
func FailureDetails(c *Cursor, seq Sequence) (text []byte, givenUp bool) {
	key := messageKeyOf(c.key, seq)
	text, _ = c.book.Table(ErrorTable).Get(key[:])
	return bytes.CutPrefix(text, []byte(operatorRejectedPrefix))
}

// putFailuresWithText moves failures from list into the record, each as a FAIL item followed by a PUT of its error
// text. It reports whether all of them fit.
func (w *recordWriter) putFailuresWithText(k Key, list *[]failureWithText) bool {
	const fixed = maxItemHeaderBytes + 4 + failElementBytes + messageRowHeaderBytes
	n := 0
	for ; n < len(*list) && w.elementsThatFit(fixed+len((*list)[n].text), 0) > 0; n++ {
		f := &(*list)[n]
		w.putFailures(k, &[]queuedFailure{f.queuedFailure})
		w.putMessageRowHeader(ErrorTable, messageKeyOf(k, f.seq), len(f.text))
		w.buf = append(w.buf, f.text...)
	}
	if *list = dropFront(*list, n); len(*list) > 0 {
		return false
	}
	*list = nil // rare, so the slice is not kept for reuse
	return true
}

// errorTexts is a book's ErrorTable.
type errorTexts struct{ *Table }

func (b *Book) errorTexts() errorTexts { return errorTexts{b.Table(ErrorTable)} }

// add stores a text as the newest row. It then removes the oldest rows until the table is within MaxErrorRows and
// MaxErrorBytes.
func (t errorTexts) add(key, text []byte) {
	t.delete(key)
	t.put(key, text)
	for t.Len() > MaxErrorRows || t.Bytes() > MaxErrorBytes {
		t.remove(t.oldest)
	}
}

// deleteText removes the text of a message, if it has one.
func (t errorTexts) deleteText(k Key, seq Sequence) {
	key := messageKeyOf(k, seq)
	t.delete(key[:])
}

// deleteCursorTexts removes the texts of a cursor's open messages.
func (t errorTexts) deleteCursorTexts(k Key, w *window) {
	for pos := w.head; pos != w.tail && t.Len() > 0; pos++ {
		if e := w.entryAt(pos); e.state != done && e.failedAttempts > 0 {
			t.deleteText(k, e.seq)
		}
	}
}
