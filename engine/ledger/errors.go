package ledger

import "bytes"

// A consumer may attach an error text to a NACK. The latest text of each open message is a row of ErrorTable:
//
//	key    group u16 | topic u16 | partition u16 | seq u64
//	value  the text; from feature level 6 on, after operatorMark if an operator has given the message up
//
// Its PUT is in the same record as the FAIL. There is no DELETE item: Apply removes the row when the message is
// finished, its cursor is reset or removed, or newer rows fill the table.

// ErrorTable holds the error texts of failed messages. Only the ledger changes it.
const ErrorTable TableID = 10

// Bounds of a book's ErrorTable.
const (
	MaxErrorRows  = 1 << 18
	MaxErrorBytes = 32 << 20
)

// failureWithText is a queued failure with its error text.
type failureWithText struct {
	failure
	text string
}

// Explain attaches an error text of at most a few KiB to the failure that Nack or NackAfter has just queued. The
// cursors of a broadcast group ignore it.
func (c *Cursor) Explain(text string) {
	if q := c.eventQueue; text != "" && c.key.Member == 0 {
		last := len(q.fails) - 1
		q.failsWithText, q.fails = append(q.failsWithText, failureWithText{q.fails[last], text}), q.fails[:last]
	}
}

// LastError returns the last committed text of an open message, or nil. The caller may keep it.
func (c *Cursor) LastError(seq Sequence) []byte {
	text, _ := FailureDetails(c, seq)
	return text
}

// operatorMark is not valid UTF-8, so no consumer's text begins with it.
const operatorMark = "\xff"

// MarkGivenUp notes that the rejection of seq, which Overrides.Reject has just queued, is an operator's. It keeps the
// message's last text.
func MarkGivenUp(c *Cursor, seq Sequence) { c.Explain(operatorMark + string(c.LastError(seq))) }

// FailureDetails returns Cursor.LastError, and whether MarkGivenUp applies to the message.
func FailureDetails(c *Cursor, seq Sequence) (text []byte, givenUp bool) {
	key := messageKeyOf(c.key, seq)
	text, _ = c.book.Table(ErrorTable).Get(key[:])
	return bytes.CutPrefix(text, []byte(operatorMark))
}

// putFailuresWithText writes each failure followed by its text, and reports whether all of them fit.
func (w *recordWriter) putFailuresWithText(k Key, list *[]failureWithText) bool {
	const fixed = maxItemHeaderBytes + 4 + failElementBytes + messageRowHeaderBytes
	n := 0
	for ; n < len(*list) && w.elementsThatFit(fixed+len((*list)[n].text), 0) > 0; n++ {
		f := &(*list)[n]
		w.putFailures(k, &[]failure{f.failure})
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

// add stores a text as the newest row, and removes the oldest ones beyond the bounds.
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
		if e := w.at(pos); e.state != done && e.failedAttempts > 0 {
			t.deleteText(k, e.seq)
		}
	}
}
