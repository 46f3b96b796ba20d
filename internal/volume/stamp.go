package volume

import (
	"fmt"
	"strings"
)

// stampPrefix sorts after all other entries of a shard's directory. Moving them in that order therefore
// never leaves data without its stamp.
const stampPrefix = "volume-"

// Note is the content of a stamp. It is for an operator who finds the file.
const Note = "The name of this file identifies a shard directory of MortarMQ. Do not rename or remove it.\n"

// IsStamp reports whether a file name is that of a stamp.
func IsStamp(name string) bool { return parseStamp(name) != nil }

// start identifies one start of a broker. The zero value is the time before the first stamp.
type start struct{ number, nonce uint64 }

func (s start) String() string { return fmt.Sprintf("%d.%016x", s.number, s.nonce) }

type stamp struct {
	shard, shards int
	owner         uint64
	// starts has one start, or the previous and the next one during Renew.
	starts []start
}

func (s *stamp) name() string {
	name := fmt.Sprintf("%s%d-of-%d-%016x", stampPrefix, s.shard, s.shards, s.owner)
	for _, st := range s.starts {
		name += "-" + st.String()
	}
	return name
}

// parseStamp returns nil for any other file name.
func parseStamp(name string) *stamp {
	s := &stamp{starts: make([]start, 1, 2)}
	format := stampPrefix + "%d-of-%d-%x-%d.%x"
	fields := []any{&s.shard, &s.shards, &s.owner, &s.starts[0].number, &s.starts[0].nonce}
	if strings.Count(name, ".") == 2 {
		s.starts = s.starts[:2]
		format, fields = format+"-%d.%x", append(fields, &s.starts[1].number, &s.starts[1].nonce)
	}
	if _, err := fmt.Sscanf(name, format, fields...); err != nil || s.name() != name {
		return nil
	}
	if s.shard < 0 || s.shard >= s.shards || s.shards > MaxShards {
		return nil
	}
	return s
}
