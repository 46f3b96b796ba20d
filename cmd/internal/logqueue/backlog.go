package logqueue

// priority orders records from the first to be dropped to the last.
type priority int

const (
	routineRecord priority = iota
	errorRecord
	auditRecord
	fatalError
	priorities
)

type record struct {
	sequence uint64
	text     string
}

// backlog holds the records that wait, in one list for each priority. Their sequences restore the original order.
type backlog struct {
	records  [priorities][]record
	bytes    [priorities]int
	sequence uint64
}

func (b *backlog) totalBytes() int { return b.bytesFrom(routineRecord) }

// bytesFrom returns the size of the records with at least the given priority.
func (b *backlog) bytesFrom(p priority) (sum int) {
	for _, n := range b.bytes[p:] {
		sum += n
	}
	return sum
}

func (b *backlog) push(p priority, text string) {
	b.sequence++
	b.records[p] = append(b.records[p], record{b.sequence, text})
	b.bytes[p] += len(text)
}

// next returns the priority and size of the oldest record or, with byPriority, of the oldest among the most important
// ones. The backlog must not be empty.
func (b *backlog) next(byPriority bool) (p priority, size int) {
	var chosen *record
	for i, list := range b.records {
		if len(list) > 0 && (chosen == nil || byPriority || list[0].sequence < chosen.sequence) {
			p, chosen = priority(i), &list[0]
		}
	}
	return p, len(chosen.text)
}

// pop removes the oldest record of a priority.
func (b *backlog) pop(p priority) string {
	text := b.records[p][0].text
	b.records[p][0] = record{}
	b.records[p] = b.records[p][1:]
	b.bytes[p] -= len(text)
	return text
}

// evict removes the newest of the least important records, and returns its priority. Older ones are more likely to
// show how the trouble began. The backlog must not be empty.
func (b *backlog) evict() priority {
	p := routineRecord
	for len(b.records[p]) == 0 {
		p++
	}
	last := len(b.records[p]) - 1
	b.bytes[p] -= len(b.records[p][last].text)
	b.records[p][last] = record{}
	b.records[p] = b.records[p][:last]
	return p
}
