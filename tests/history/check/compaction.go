package check

import "slices"

// replaced reports whether compaction may have removed m from a position: the log has a later message with its key in
// that partition.
func (c *checker) replaced(m *Message, at Position) bool {
	return c.Compacted && m.Key != "" && slices.ContainsFunc(c.Log, func(e Entry) bool {
		return e.Key == m.Key && (at.Partition < 0 || at.Partition == e.At.Partition) && e.At.Sequence > at.Sequence
	})
}
