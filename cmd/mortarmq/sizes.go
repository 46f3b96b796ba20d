package main

import (
	"cmp"
	"encoding/json"
	"strconv"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// figure is a number that may be unknown. Tables then show "-".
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

// byteCount is a size that tables show with a unit.
type byteCount uint64

func (n byteCount) String() string { return cli.Bytes(uint64(n)) }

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
