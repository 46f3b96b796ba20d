package httpapi

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestAPI_FollowsTheKeyHashOfARecreatedTopic(t *testing.T) {
	t.Parallel()
	api := callerOf(t, start(t, site.Config{}), "")
	api.ok("PUT topics/jobs", `{"partitions":7}`)
	api.ok(publishOnce, `{"messages":[{"id":"first","key":"k","value":""}]}`)
	api.ok("DELETE topics/jobs", "")
	api.ok("PUT topics/jobs", `{"partitions":7,"settings":{"key_hash":"murmur2"}}`)
	api.ok("GET topics/jobs", "", "key_hash=murmur2")
	kafka := kgo.StickyKeyPartitioner(nil).ForTopic("jobs")
	for _, key := range []string{"a", "order-7", "größe"} {
		want := fmt.Sprint("partition=", kafka.Partition(&kgo.Record{Key: []byte(key)}, 7))
		body := fmt.Sprintf(`{"messages":[{"id":%q,"key":%[1]q,"value":""}]}`, key)
		api.ok("POST topics/jobs/messages", body, "messages.0."+want)
		api.ok(publishOnce, body, "messages.0."+want)
		api.ok(cancelJob, fmt.Sprintf(`{"id":%q,"key":%[1]q}`, key), want)
	}
}
