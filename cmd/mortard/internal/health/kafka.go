package health

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

const (
	// longTransaction is the longest timeout that Apache Kafka allows by default.
	longTransaction = 15 * time.Minute
	// rangesWarnPercent is the share of a shard's transaction ranges from which health warns.
	rangesWarnPercent = 75
)

// KafkaTransactions warns of Kafka transactions that block consumers or are about to be refused. It leaves out the
// amounts, because every change of the text is logged.
func KafkaTransactions(s coord.KafkaTxStats) (remarks []string) {
	if s.OldestOpen > longTransaction {
		remarks = append(remarks,
			fmt.Sprintf("a Kafka transaction has held back consumers for over %.0f minutes", longTransaction.Minutes()))
	}
	// Aborted ranges normally move to disk long before they reach the warning.
	const advice = "end open transactions, free disk space or repair quarantined partitions"
	switch {
	case s.Ranges >= s.MaxRanges:
		remarks = append(remarks,
			"open and aborted Kafka transactions are at their limit and new ones are refused in their topics: "+advice)
	case s.Ranges*100 >= s.MaxRanges*rangesWarnPercent:
		remarks = append(remarks, "open and aborted Kafka transactions are near their limit: "+advice)
	}
	return remarks
}

// CorruptKafkaGroups reports the Kafka groups that a corrupt row has stopped.
func CorruptKafkaGroups(offsets, members []string, privateNames bool) []string {
	return append(corruptGroupRemarks("offsets", offsets, privateNames),
		corruptGroupRemarks("members or configs", members, privateNames)...)
}

// corruptGroupRemarks names the first groups. With privateNames it only counts them.
func corruptGroupRemarks(what string, groups []string, privateNames bool) []string {
	if len(groups) == 0 {
		return nil
	}
	remark := fmt.Sprintf("Kafka groups with corrupt %s: %d", what, len(groups))
	if !privateNames {
		remark += fmt.Sprintf(" %q", groups[:min(len(groups), maxNamedItems)])
	}
	return []string{remark + ", see the leader's log"}
}

// SilentReplicaGroups reports the replica groups of the Kafka cluster that this node does not hear from.
func SilentReplicaGroups(count int) []string {
	if count == 0 {
		return nil
	}
	return []string{fmt.Sprintf(`silent replica groups of the Kafka cluster: %d, see "mortarctl status"`, count)}
}
