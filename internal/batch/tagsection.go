package batch

// TagSection returns the tags section of a validated batch: the number of each message's tag, 0 for none, and the entries, which NextTag
// reads. Both are empty if no message has a tag.
func TagSection(value []byte, h *Header) (numbers, entries []byte) {
	if h.TagsLen <= h.Count {
		return nil, nil
	}
	section := value[HeaderLen : HeaderLen+h.TagsLen]
	return section[:h.Count], section[h.Count:]
}

// NextTag splits off the first of the entries of a tags section, which are numbered from 1.
func NextTag(entries []byte) (tag, rest []byte) {
	end := min(1+int(entries[0]), len(entries))
	return entries[1:end], entries[end:]
}
