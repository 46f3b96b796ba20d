package health

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// RetentionHolds reports the groups that block retention. With privateNames it only counts them.
func RetentionHolds(holds []coord.RetentionHold, privateNames bool) []string {
	if privateNames {
		return holdCount(holds)
	}
	return holdRemarks(holds)
}

// holdRemarks names the groups that hold back the most data. It leaves out the amounts, because every change of the text is logged.
func holdRemarks(holds []coord.RetentionHold) (remarks []string) {
	for _, h := range holds[:min(len(holds), maxNamedItems)] {
		remarks = append(remarks, fmt.Sprintf("group %q blocks retention on topic %q", h.Group, h.Topic))
	}
	slices.Sort(remarks)
	if more := len(holds) - len(remarks); more > 0 {
		remarks = append(remarks, fmt.Sprintf("%d more in /topics", more))
	}
	return remarks
}

// holdCount is holdRemarks without the names.
func holdCount(holds []coord.RetentionHold) []string {
	switch len(holds) {
	case 0:
		return nil
	case 1:
		return []string{"1 group blocks retention; see /topics"}
	}
	return []string{fmt.Sprintf("%d groups block retention; see /topics", len(holds))}
}

// UnconfirmedShares counts the shares of spread topics that keep expired messages until their definition is confirmed.
func UnconfirmedShares(unconfirmed int) []string {
	if unconfirmed == 0 {
		return nil
	}
	return []string{fmt.Sprintf("spread topics whose retention waits for the controller: %d", unconfirmed)}
}

// CompactionStalls names the first topics whose compaction is stalled. With privateNames it only counts them.
func CompactionStalls(stalls []coord.CompactionStall, privateNames bool) (remarks []string) {
	for _, s := range stalls[:min(len(stalls), maxNamedItems)] {
		remarks = append(remarks, fmt.Sprintf("compaction of topic %q is stalled: %s", s.Topic, s.Reason))
	}
	if len(stalls) > 0 && (privateNames || len(stalls) > maxNamedItems) {
		return []string{fmt.Sprintf("topics whose compaction is stalled: %d; see /topics", len(stalls))}
	}
	return remarks
}

// Losses names the partitions that have lost messages. It only counts them if they are many, or with privateNames.
func Losses(losses []coord.Loss, privateNames bool) (remarks []string) {
	if len(losses) > 0 && (privateNames || len(losses) > maxNamedItems) {
		return []string{fmt.Sprintf("partitions that have lost messages: %d; see the log", len(losses))}
	}
	for _, l := range losses {
		remarks = append(remarks,
			fmt.Sprintf("partition %d of topic %q has lost messages before sequence %d", l.Partition, l.Topic, l.Before))
	}
	return remarks
}
