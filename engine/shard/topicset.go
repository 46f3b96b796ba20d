package shard

// topicSet is a bit set over all topic ids. Every publish consults one.
type topicSet [(1 << 16) / 64]uint64

func (s *topicSet) add(topic uint16)      { s[topic/64] |= 1 << (topic % 64) }
func (s *topicSet) has(topic uint16) bool { return s[topic/64]&(1<<(topic%64)) != 0 }
func (s *topicSet) remove(topic uint16)   { s[topic/64] &^= 1 << (topic % 64) }
