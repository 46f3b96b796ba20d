package main

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// figure is a number that older brokers do not report. Unless it is known, tables show "-" and JSON omits it.
type figure struct {
	n     uint64
	known bool
}

func (f figure) MarshalJSON() ([]byte, error) { return json.Marshal(f.n) }

func (f figure) String() string {
	if !f.known {
		return ""
	}
	return strconv.FormatUint(f.n, 10)
}

// byteFigure is a figure that tables show with a unit.
type byteFigure struct{ figure }

func (f byteFigure) String() string {
	if !f.known {
		return ""
	}
	return cli.Bytes(f.n)
}

// sizeOf returns a topic's message count and its bytes on disk. reported is false if the broker is known to lack them.
func sizeOf(t *stat.Topic, reported bool) (figure, byteFigure) {
	stores := slices.ContainsFunc(t.PartitionStats, func(p stat.Partition) bool { return p.Stored() > 0 })
	if !reported || (stores && t.Messages == 0 && t.DiskBytes == 0) {
		return figure{}, byteFigure{}
	}
	return figure{t.Messages, true}, byteFigure{figure{t.DiskBytes, true}}
}

// topicOrder returns the comparison for a value of --sort. Topics that it calls equal stay in the order of their names.
func topicOrder(by string) (func(a, b stat.Topic) int, error) {
	switch by {
	case "name":
		return func(_, _ stat.Topic) int { return 0 }, nil
	case "size":
		return func(a, b stat.Topic) int { return cmp.Compare(b.DiskBytes, a.DiskBytes) }, nil
	case "messages":
		return func(a, b stat.Topic) int { return cmp.Compare(b.Messages, a.Messages) }, nil
	}
	return nil, exit.Usagef("--sort is %q: use name, size or messages", by)
}
