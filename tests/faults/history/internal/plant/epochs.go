package plant

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// maxEpochFaults bounds the statements that a trial damages.
const maxEpochFaults = 100

// misstateEpochs makes leaders fall back to epoch 0, and other nodes claim their epochs.
func (t *trial) misstateEpochs() (faults []fault) {
	t.Epochs = slices.Clip(t.Epochs)
	for i, s := range t.Epochs {
		if s.Kind != check.Serves || i%rounds != t.round || len(faults) >= maxEpochFaults {
			continue
		}
		fallen, rival, restored := s, s, s
		fallen.Epoch, rival.Kind, rival.Leader, restored.Restores = 0, check.NamesLeader, s.Leader+1, s.Restores+1
		t.Epochs = append(t.Epochs, fallen, rival, restored)
		at := len(t.Epochs) - 3
		faults = append(faults, epochFault(at, "undercuts"), epochFault(at+1, "disputes"), epochFault(at+2, "reuses"))
	}
	return faults
}

// overstatePositions gives offsets and batches, made-up ones included, an epoch above that of a batch that is read
// later and lies after them.
func (t *trial) overstatePositions() (faults []fault) {
	type partition struct {
		topic  string
		number int
	}
	t.Epochs = slices.Clone(t.Epochs)
	lastRead := map[partition]check.Statement{}
	for i := len(t.Epochs) - 1; i >= 0 && len(faults) < maxEpochFaults; i-- {
		s := &t.Epochs[i]
		of := partition{s.Topic, s.Partition}
		last, found := lastRead[of]
		switch isPosition := s.Kind == check.AtOffset || s.Kind == check.OfBatch; {
		case !found && s.Kind == check.OfBatch && s.Epoch >= 0:
			lastRead[of] = *s
		case found && isPosition && s.Offset < last.Offset && i%rounds == t.round:
			s.Epoch = last.Epoch + 1
			faults = append(faults, epochFault(i, "exceeds"))
		}
	}
	return faults
}

func epochFault(statement int, verb string) fault {
	return fault{rule: check.Misleading, words: fmt.Sprintf("statement %d %s", statement, verb)}
}
