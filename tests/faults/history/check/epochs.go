package check

import "fmt"

// Misleading is the rule that no leader epoch that the brokers state makes a Kafka client ignore a leader or drop a
// commit. Clients compare epochs before anything else.
const Misleading Rule = "misleading-epoch"

// Statement is a leader epoch that a broker has stated for a partition. A negative one says that the broker does not
// know it, and is never wrong.
type Statement struct {
	// Source names the response or the record.
	Source    string
	Kind      StatementKind
	Topic     string
	Partition int
	Epoch     int32
	// Leader is the node that is named or that serves. Restores counts how often the one that serves was restored.
	Leader, Restores int
	// Offset is where a consumer continues. For a batch, that is after its last record.
	Offset int64
}

// StatementKind says what an epoch is stated for.
type StatementKind string

// The kinds of statements.
const (
	// NamesLeader may come from a node that lags, so it may be outdated.
	NamesLeader StatementKind = "names the leader"
	// Serves is the epoch of a leader that holds its lease.
	Serves   StatementKind = "serves"
	AtOffset StatementKind = "offset"
	OfBatch  StatementKind = "batch"
)

func (s Statement) String() string {
	subject := fmt.Sprint("offset ", s.Offset)
	if s.Kind == NamesLeader || s.Kind == Serves {
		subject = fmt.Sprint("node ", s.Leader)
	}
	return fmt.Sprintf("%s of %s/%d has epoch %d for %s", s.Source, s.Topic, s.Partition, s.Epoch, subject)
}

// CheckEpochs applies Misleading to statements, each of which was requested after the previous one had arrived, or
// came in the same response. A violation's text begins with "statement", the index of the misleading one and a verb.
func CheckEpochs(statements []Statement) (violations []Violation) {
	type key struct {
		topic     string
		partition int
	}
	clients := map[key]*epochMemory{}
	for i, s := range statements {
		k := key{s.Topic, s.Partition}
		if clients[k] == nil {
			clients[k] = &epochMemory{statements: statements, named: map[int32]int{}, served: map[int32]int{}, highest: i}
		}
		if s.Epoch >= 0 {
			violations = append(violations, clients[k].hear(i)...)
		}
	}
	return violations
}

// epochMemory is what a client remembers of one partition if it has heard every statement. Its numbers are indexes of
// statements.
type epochMemory struct {
	statements []Statement
	// named and served have the first statement of each epoch's leader, and the first by that leader itself.
	named, served map[int32]int
	highest       int
	// positions are those that no batch has contradicted so far.
	positions []int
}

func (m *epochMemory) hear(i int) (violations []Violation) {
	s := m.statements[i]
	switch s.Kind {
	case NamesLeader:
		violations = m.checkOneLeader(i)
	case Serves:
		violations = append(m.checkOneLeader(i), m.checkServing(i)...)
	case OfBatch:
		violations = m.checkPositionsBefore(i)
		m.positions = append(m.positions, i)
	case AtOffset:
		m.positions = append(m.positions, i)
	}
	if s.Epoch > m.statements[m.highest].Epoch {
		m.highest = i
	}
	return violations
}

func (m *epochMemory) conflict(wrong int, verb string, other int) Violation {
	return Violation{Misleading, fmt.Sprintf("statement %d %s statement %d: %v, but %v",
		wrong, verb, other, m.statements[wrong], m.statements[other])}
}

// firstOf returns the statement that firsts has for an epoch. That is i if it has had none.
func firstOf(firsts map[int32]int, epoch int32, i int) int {
	if _, known := firsts[epoch]; !known {
		firsts[epoch] = i
	}
	return firsts[epoch]
}

func (m *epochMemory) checkOneLeader(i int) []Violation {
	s := m.statements[i]
	if first := firstOf(m.named, s.Epoch, i); m.statements[first].Leader != s.Leader {
		return []Violation{m.conflict(i, "disputes", first)}
	}
	return nil
}

// checkServing requires that a leader's epoch is the highest so far, and was not used before a restore.
func (m *epochMemory) checkServing(i int) (violations []Violation) {
	s := m.statements[i]
	if s.Epoch < m.statements[m.highest].Epoch {
		violations = append(violations, m.conflict(i, "undercuts", m.highest))
	}
	if first := firstOf(m.served, s.Epoch, i); m.statements[first].Restores != s.Restores {
		violations = append(violations, m.conflict(i, "reuses", first))
	}
	return violations
}

// checkPositionsBefore requires that no position from which a consumer would read a batch has a higher epoch.
func (m *epochMemory) checkPositionsBefore(i int) (violations []Violation) {
	batch, kept := m.statements[i], m.positions[:0]
	for _, earlier := range m.positions {
		if p := &m.statements[earlier]; p.Offset < batch.Offset && p.Epoch > batch.Epoch {
			violations = append(violations, m.conflict(earlier, "exceeds", i))
		} else {
			kept = append(kept, earlier)
		}
	}
	m.positions = kept
	return violations
}
