package upgrade

import (
	"github.com/mortarmq/mortarmq/client"
)

// A grownTopic went from one partition to four after its group had begun. One added partition is partly purged.
type grownTopic struct {
	shell
	messages []string
}

const readGrown = `sub @-grown --exit-empty --format %p/%s:%v\n`

func writeGrown(d *deployment, prefix string) state {
	s := &grownTopic{shell{prefix}, []string{"0/1:old", "1/1:read", "1/2:unread", "3/2:kept"}}
	s.run(d, "topics create @-grown --partitions 1")
	s.run(d, "pub @-grown old")
	s.run(d, "groups create @-early --topic @-grown --from latest")
	s.run(d, "topics update @-grown --partitions 4 --yes")
	s.run(d, "pub @-grown read --partition 1")
	s.want(d, "sub @-grown --group @-early --count 1", "read\n")
	s.run(d, "pub @-grown unread --partition 1")
	s.run(d, "pub @-grown purged kept --partition 3")
	s.run(d, "topics purge @-grown --partition 3 --before 2 --yes")
	return s
}

func (s *grownTopic) verify(d *deployment) {
	s.wantLines(d, readGrown, s.messages...)
}

func (s *grownTopic) finish(d *deployment) {
	c := d.dial()
	defer c.Close()
	topic, err := c.Declare(bounded(d.t), s.prefix+"-grown", client.DeclareOptions{Partitions: 1})
	if err != nil || topic.Partitions < partitions {
		d.t.Fatalf("declaring the grown topic with its first count: got %+v, %v", topic, err)
	}
	s.run(d, "pub @-grown first --partition 2")
	s.run(d, "topics update @-grown --partitions 5 --yes")
	s.run(d, "pub @-grown newest --partition 4")
	s.messages = append(s.messages, "2/1:first", "4/1:newest")
	s.wantLines(d, readGrown+" --group @-early", s.messages[2:]...)
}
