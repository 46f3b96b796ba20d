package groups

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/headroom"
)

const (
	// stateCopies is how often the heap has what the size limits count once: in the coordinator and in the ledger.
	stateCopies = 2
	// A snapshot of the ledger takes about 1/snapshotDivisor of the counted size, while it is written or loaded.
	snapshotDivisor = 2
	// newMemberBytes is the counted size of a member without its metadata.
	newMemberBytes = 1024
)

// admission refuses new offsets, members and group configs if the broker lacks the memory for them. Current members
// still rebalance, and existing offsets still advance. The zero value admits everything.
//
// Offsets and members have separate accounts, so that too many of one do not keep out the first few of the other.
type admission struct{ offsets, members *headroom.Account }

func newAdmission(gate *headroom.Gate) admission {
	return admission{
		offsets: gate.Open("delete unused Kafka groups"), members: gate.Open("stop unused Kafka consumers"),
	}
}

// report updates the accounts from t, whose lock the caller holds. t is nil if this node is not the coordinator.
func (a admission) report(t *leaderTerm) {
	var offsetBytes, memberBytes int64
	if t != nil {
		memberBytes = int64(t.classicMemoryBudget.Used)
		if t.catalog != nil {
			memberBytes += int64(t.catalog.budget.Used)
		}
		if t.offsets != nil {
			offsetBytes = int64(t.offsets.usedBytes + t.offsets.starts.usedBytes)
		}
	}
	a.offsets.Set(stateCopies*offsetBytes, offsetBytes/snapshotDivisor)
	a.members.Set(stateCopies*memberBytes, memberBytes/snapshotDivisor)
}

// checkOffsets returns an error if a group's offsets may not grow by the given bytes. The caller holds t.mu.
func (a admission) checkOffsets(t *leaderTerm, group string, growth int) error {
	return a.check(t, a.offsets, "the offsets", group, growth)
}

// checkMember returns an error if a group may not get another member. The caller holds t.mu.
func (a admission) checkMember(t *leaderTerm, group string, metadataBytes int) error {
	return a.check(t, a.members, "a member", group, newMemberBytes+metadataBytes)
}

// checkRecord returns an error if a group's record in the catalog may not grow. The caller holds t.mu.
func (a admission) checkRecord(t *leaderTerm, group string, growth int) error {
	return a.check(t, a.members, "the configs", group, growth)
}

func (a admission) check(t *leaderTerm, account *headroom.Account, what, group string, growth int) error {
	if growth <= 0 {
		return nil
	}
	a.report(t)
	return account.Check(fmt.Sprintf("%s of Kafka group %q", what, group), stateCopies*int64(growth))
}
