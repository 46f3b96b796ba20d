package broker

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// lossRemarks names the partitions that have lost messages. It only counts them if they are many, or with privateNames.
func lossRemarks(losses []coord.Loss, privateNames bool) (remarks []string) {
	if len(losses) > 0 && (privateNames || len(losses) > maxNamedHolds) {
		return []string{fmt.Sprintf("partitions that have lost messages: %d; see the log", len(losses))}
	}
	for _, l := range losses {
		remarks = append(remarks,
			fmt.Sprintf("partition %d of topic %q has lost messages before sequence %d", l.Partition, l.Topic, l.Before))
	}
	return remarks
}
