package ledger

import "encoding/binary"

// messageKey is the key of a row about one open message, in ErrorTable or LeaseTable.
type messageKey [3*2 + 8]byte

func messageKeyOf(k Key, seq Sequence) (key messageKey) {
	binary.BigEndian.PutUint16(key[0:], k.Group)
	binary.BigEndian.PutUint16(key[2:], k.Topic)
	binary.BigEndian.PutUint16(key[4:], k.Partition)
	binary.BigEndian.PutUint64(key[6:], uint64(seq))
	return key
}

func parseMessageKey(text string) (Key, Sequence) {
	var key messageKey
	copy(key[:], text)
	be := binary.BigEndian
	k := Key{Group: be.Uint16(key[0:]), Topic: be.Uint16(key[2:]), Partition: be.Uint16(key[4:])}
	return k, Sequence(be.Uint64(key[6:]))
}

const messageRowHeaderBytes = 2 + 2 + len(messageKey{}) + 4

// putMessageRowHeader writes the beginning of a PUT item: everything except the value. The caller then appends the
// value.
func (w *recordWriter) putMessageRowHeader(table TableID, key messageKey, valueBytes int) {
	w.buf[w.recordOffset] = max(w.buf[w.recordOffset], recordVersion4)
	w.buf = binary.BigEndian.AppendUint16(append(w.buf, byte(KindPut), byte(table)), uint16(len(key)))
	w.buf = append(w.buf, key[:]...)
	w.putUint32(uint32(valueBytes))
}
