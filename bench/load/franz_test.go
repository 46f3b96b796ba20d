package load

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestCheckConfirmed_NeedsEachRequestedValue(t *testing.T) {
	for _, c := range []struct {
		reported  kmsg.CreateTopicsResponseTopicConfig
		confirmed bool
	}{
		{kmsg.CreateTopicsResponseTopicConfig{Name: "flush.messages", Value: new("1")}, true},
		{kmsg.CreateTopicsResponseTopicConfig{Name: "flush.messages", Value: new("1000")}, false},
		{kmsg.CreateTopicsResponseTopicConfig{Name: "flush.messages"}, false},
		{kmsg.CreateTopicsResponseTopicConfig{Name: "write.caching", Value: new("true")}, false},
	} {
		err := checkConfirmed(map[string]string{"flush.messages": "1"}, []kmsg.CreateTopicsResponseTopicConfig{c.reported})
		if (err == nil) != c.confirmed {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
