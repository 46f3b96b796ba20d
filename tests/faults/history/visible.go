package history

import "context"

// logView says whether a read includes the copies that were redriven to one group.
type logView bool

const (
	withCopies    logView = true
	withoutCopies logView = false
)

// redrives reports whether the log may get such copies.
func (p *Plan) redrives() bool { return p.redriven != nil || p.has(redrive) }

// lowerEndsToVisible lowers each partition's end to its last message that is neither aborted nor a copy. That is as far
// as a Kafka group has to commit.
func (a *auditor) lowerEndsToVisible(ctx context.Context, s *status) error {
	if len(s.missing) > 0 || !a.plan.hasKafkaGroups() || !(a.plan.hasKafkaTransactions() || a.plan.redrives()) {
		return nil
	}
	final, err := a.read(ctx)
	clear(s.last)
	for _, e := range final.Log {
		if e.RedrivenTo == "" {
			s.last[e.At.Partition] = e.At.Sequence
		}
	}
	return err
}
