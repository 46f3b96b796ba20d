package batch

import "bytes"

// tagWriter builds the tags section.
type tagWriter struct {
	index, entries []byte
}

// add records the next message's tag, which may be empty. It changes nothing and returns false if the section would exceed MaxTags entries
// or room bytes.
func (w *tagWriter) add(tag []byte, room int) bool {
	number, grow := 0, 0
	if len(tag) > 0 {
		rest := w.entries
		for number = 1; len(rest) > 0 && !bytes.Equal(rest[1:1+int(rest[0])], tag); number++ {
			rest = rest[1+int(rest[0]):]
		}
		if len(rest) == 0 {
			grow = 1 + len(tag)
		}
	}
	if number > MaxTags || len(w.index)+1+len(w.entries)+grow > room {
		return false
	}
	if grow > 0 {
		w.entries = append(append(w.entries, byte(len(tag))), tag...)
	}
	w.index = append(w.index, byte(number))
	return true
}

func (w *tagWriter) len() int {
	if len(w.entries) == 0 {
		return 0
	}
	return len(w.index) + len(w.entries)
}

// tagChecker compares a tags section with the messages, in order.
type tagChecker struct {
	index, entries []byte
	used           int
	ends           [MaxTags + 1]uint16 // where each entry used so far ends
}

func (c *tagChecker) init(section []byte, count int) bool {
	if len(section) <= count {
		return len(section) == 0
	}
	c.index, c.entries = section[:count], section[count:]
	return true
}

func (c *tagChecker) matches(i int, tag []byte) bool {
	if c.index == nil || c.index[i] == 0 {
		return tag == nil
	}
	number := int(c.index[i])
	if tag == nil || number > c.used+1 {
		return false
	}
	start := int(c.ends[number-1])
	end := start + 1 + len(tag)
	c.used, c.ends[number] = max(c.used, number), uint16(end)
	return end <= len(c.entries) && int(c.entries[start]) == len(tag) && bytes.Equal(c.entries[start+1:end], tag)
}

func (c *tagChecker) complete() bool { return int(c.ends[c.used]) == len(c.entries) }
