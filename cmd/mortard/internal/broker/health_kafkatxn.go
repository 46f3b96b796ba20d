package broker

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

// kafkaTxRemarks warns of Kafka transactions that block consumers or are about to be refused. It leaves out the
// amounts, because every change of the text is logged.
func kafkaTxRemarks(s coord.KafkaTxStats) (remarks []string) {
	if s.OldestOpen > longTransaction {
		remarks = append(remarks,
			fmt.Sprintf("a Kafka transaction has held back consumers for over %.0f minutes", longTransaction.Minutes()))
	}
	// From feature level 4, aborted ranges move to disk long before they reach the warning.
	const advice = `below feature level 4, run "mortarmq cluster finalize" or purge topics with aborted transactions; ` +
		"otherwise end open transactions, free disk space or repair quarantined partitions"
	switch {
	case s.Ranges >= s.MaxRanges:
		remarks = append(remarks,
			"open and aborted Kafka transactions are at their limit and new ones are refused in their topics: "+advice)
	case s.Ranges*100 >= s.MaxRanges*rangesWarnPercent:
		remarks = append(remarks, "open and aborted Kafka transactions are near their limit: "+advice)
	}
	return remarks
}
