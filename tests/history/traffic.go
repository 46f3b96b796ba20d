package history

import (
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/mortarmq/mortarmq/tests/history/check"
)

const (
	// messageLimit is the max.message.bytes of a limited topic. Oversized values exceed it even when compressed, and
	// stay below the clients' own limits so that they reach the broker.
	messageLimit   = 512 << 10
	oversizedBytes = 990_000

	burstsPerWave = 5
)

// producerPlan has two waves of messages for each step, one before its fault and one during it, and a last one.
type producerPlan struct {
	clientPlan
	name  string
	waves [][]burst
	count int
	// A producer's first batches are special. One that oversizes begins with a refusal, and one that hesitates begins
	// in the middle of the first fault.
	oversizes, hesitates bool
}

// burst are messages that are sent at once.
type burst []check.Message

// behavior is what a group's handlers do with a message.
type behavior string

const (
	succeeds  behavior = ""
	failsOnce behavior = "fails once"
	poisoned  behavior = "always fails"
	rejected  behavior = "is rejected"
	// slow succeeds, after more than the group's lease.
	slow behavior = "is slow"
	// hogs succeeds only after all other messages, so none may wait behind it.
	hogs    behavior = "hogs its worker"
	crashes behavior = "kills its worker"
)

func messageID(producer string, n int) string { return fmt.Sprintf("%s-%d", producer, n) }

func (p *Plan) addTraffic(d dice) {
	for _, producer := range p.producers {
		p.addWaves(d, producer)
	}
	for _, g := range p.groups {
		if g.native() {
			p.addFailures(d, g)
		}
	}
}

func (p *Plan) addWaves(d dice, producer *producerPlan) {
	producer.oversizes, producer.hesitates = producer.driver.port == kafkaPort && d.chance(50), d.chance(30)
	p.limited = p.limited || producer.oversizes
	silent := when(producer.hesitates, burstsPerWave+1)
	for w := range 2*len(p.steps) + 1 {
		var wave []burst
		for i := range burstsPerWave {
			var b burst
			switch silent--; {
			case silent >= 0:
			case producer.oversizes && (producer.count == 0 || d.chance(2)):
				b = p.newBurst(d, producer, d.between(60, 100), true)
				b[0].Oversized, b[0].Value = true, b[0].ID()+":"+oversizedFiller()
			case d.chance(2), w%2 == 1 && i == 0 && p.steps[w/2].surge:
				b = p.newBurst(d, producer, d.between(50, 90), d.chance(50))
			default:
				b = p.newBurst(d, producer, d.between(1, 5), false)
			}
			wave = append(wave, b)
		}
		producer.waves = append(producer.waves, wave)
	}
}

func (p *Plan) newBurst(d dice, producer *producerPlan, count int, oneKey bool) (b burst) {
	delay := when(producer.driver.has(delays) && d.chance(8) && !p.compacted, d.millis(100, 1500))
	abandoned, key := d.chance(50), ""
	for i := range count {
		producer.count++
		if i == 0 || !oneKey {
			key = when(oneKey || p.compacted || d.chance(70), fmt.Sprint("k", d.IntN(12)))
		}
		size := oneOf(d, 0, 20, 200, 1000)
		if p.mayTrim() || oneKey { // to fill segments, which retention removes whole, or several batches of a partition
			size += 1500
		}
		m := check.Message{Delay: delay, Content: check.Content{
			Key: key, Header: when(d.chance(50), filler(d, 8)),
			Value: messageID(producer.name, producer.count) + ":" + filler(d, size),
		}}
		if producer.driver.has(transactions) {
			m.Decision, m.Abandoned = oneOf(d, check.Commit, check.Commit, check.Commit, check.Abort), abandoned
			if abandoned && d.chance(2) {
				m.Decision = check.Undecided
			}
		}
		b = append(b, m)
	}
	return b
}

var oversizedFiller = sync.OnceValue(func() string { return filler(dice{rand.New(rand.NewPCG(0, 0))}, oversizedBytes) })

// filler is text that hardly compresses.
func filler(d dice, size int) string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	text, bits := make([]byte, size), uint64(0)
	for i := range text {
		if i%10 == 0 {
			bits = d.Uint64()
		}
		text[i], bits = alphabet[bits%64], bits/64
	}
	return string(text)
}

// addFailures picks the messages that a group's handlers have trouble with.
func (p *Plan) addFailures(d dice, g *groupPlan) {
	behaviors := []behavior{failsOnce, failsOnce, failsOnce}
	if !g.implicit { // the default retry schedule is too slow for more
		behaviors = append(behaviors, failsOnce, failsOnce, failsOnce, poisoned, poisoned, rejected)
	}
	if g.lastLease < defaultLease {
		behaviors, g.slowTime = append(behaviors, slow), g.lastLease+d.millis(300, 600)
	}
	for _, b := range behaviors {
		producer := oneOf(d, p.producers...)
		if id := messageID(producer.name, d.between(1, producer.count)); g.special[id] == succeeds {
			g.special[id] = b
		}
	}
}
