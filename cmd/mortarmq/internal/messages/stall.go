package messages

import (
	"context"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/internal/clientkit/stall"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Stall says why a group is not moving, as the commands print it.
type Stall struct {
	stat.Stall
	// One of these is the stuck key, if the user may consume the topic.
	Key       string `json:"key,omitempty"`
	KeyBase64 []byte `json:"key_base64,omitempty"`
}

// NameKey adds the stuck key, if there is one and c may read it.
func (s *Stall) NameKey(ctx context.Context, c *client.Client, topic string) {
	if key := stall.Key(ctx, c, topic, &s.Stall); utf8.Valid(key) {
		s.Key = string(key)
	} else {
		s.KeyBase64 = key
	}
}

// String returns the reason with the place that it concerns.
func (s *Stall) String() string {
	if s.Reason.WholeGroup() || (s.Sequence == 0 && s.Partitions > 1) {
		return s.Detail
	}
	var parts []string
	add := func(applies bool, format string, arg any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, arg))
		}
	}
	key := s.Key + string(s.KeyBase64)
	add(key != "", "key %.255q", key)
	add(true, "partition %d", s.Partition)
	add(s.Sequence != 0, "sequence %d", s.Sequence)
	add(s.Failures > 0, "%s", cli.Count(s.Failures, "failed attempt"))
	add(s.RetryInMs > 0, "the next in %v", time.Duration((s.RetryInMs+999)/1000)*time.Second)
	return fmt.Sprintf("%s (%s)", s.Detail, strings.Join(parts, ", "))
}

// Lines returns the part of a group's summary that explains s, which may be nil.
func (s *Stall) Lines() string {
	if s == nil {
		return ""
	}
	state := "Not moving"
	if s.Late {
		state = "Late"
	}
	return fmt.Sprintf("%s: %s\n  That holds up %s in %s. %s\n",
		state, s, cli.Count(int(s.Messages), "message"), cli.Count(s.Partitions, "partition"), s.Remedy)
}
