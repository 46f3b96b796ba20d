package check

import (
	"slices"
	"strings"
	"testing"
)

func TestCheckEpochs_ReportsWhatMisleadsAClient(t *testing.T) {
	named := func(epoch int32, node int) Statement { return Statement{Kind: NamesLeader, Epoch: epoch, Leader: node} }
	serves := func(epoch int32, node, restores int) Statement {
		return Statement{Kind: Serves, Epoch: epoch, Leader: node, Restores: restores}
	}
	at := func(epoch int32, offset int64) Statement {
		return Statement{Kind: AtOffset, Epoch: epoch, Offset: offset}
	}
	batch := func(epoch int32, next int64) Statement { return Statement{Kind: OfBatch, Epoch: epoch, Offset: next} }
	elsewhere := serves(1, 2, 0)
	elsewhere.Partition = 1
	for name, c := range map[string]struct {
		statements []Statement
		want       []string
	}{
		"a follower lags":              {[]Statement{serves(2, 0, 0), serves(3, 1, 0), named(2, 0)}, nil},
		"nobody knows":                 {[]Statement{named(-1, -1), at(-1, 0), batch(2, 1), batch(-1, 2), named(-1, 1)}, nil},
		"partitions count apart":       {[]Statement{serves(3, 0, 0), elsewhere}, nil},
		"the end is in a new epoch":    {[]Statement{at(3, 5), batch(2, 5), batch(3, 6)}, nil},
		"a restore reuses offsets":     {[]Statement{batch(2, 9), serves(900, 0, 1), batch(900, 5)}, nil},
		"two leaders":                  {[]Statement{named(3, 1), serves(3, 2, 0)}, []string{"1 disputes"}},
		"a leader's epoch falls":       {[]Statement{named(4, 1), serves(3, 2, 0)}, []string{"1 undercuts"}},
		"a batch is ahead of a leader": {[]Statement{batch(4, 1), serves(3, 2, 0)}, []string{"1 undercuts"}},
		"a restore repeats an epoch":   {[]Statement{serves(3, 1, 0), serves(3, 1, 1)}, []string{"1 reuses"}},
		"the start is in a new epoch":  {[]Statement{at(3, 0), batch(2, 1), batch(2, 2)}, []string{"0 exceeds"}},
		"a marker is in a new epoch":   {[]Statement{batch(2, 1), batch(3, 7), batch(2, 8)}, []string{"1 exceeds"}},
	} {
		var got []string
		for _, v := range Check(&History{Epochs: c.statements}) {
			got = append(got, strings.Join(strings.Fields(v.Text)[1:3], " "))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
