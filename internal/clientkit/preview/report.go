// Package preview turns the broker's previews into the reports that the commands and the HTTP API show. It adds the
// Kafka groups, whose offsets the broker's delivery loops do not know, and the wording.
package preview

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/client"
)

// maxNamedGroups is how many groups a summary names.
const maxNamedGroups = 10

// Report is the effect of a change, in words and in numbers.
type Report struct {
	Summary     []string `json:"summary" doc:"The effect in sentences, for people. The wording can change"`
	Refusal     string   `json:"refusal,omitempty" doc:"Why the change would be refused while the group has members"`
	Risky       bool     `json:"risky,omitempty" doc:"New settings can remove, skip, reorder or lose messages"`
	Compacts    bool     `json:"compacts,omitempty" doc:"New settings make compaction remove messages, which no count includes"`
	Messages    uint64   `json:"messages" doc:"Stored messages that are removed; after a change of settings, by the next retention check"`
	Delayed     uint64   `json:"delayed" doc:"Those of them that are neither due nor cancelled"`
	Approximate bool     `json:"approximate,omitempty" doc:"Some messages could not be read within 2 s, and were counted by their sequences"`
	Groups      []Group  `json:"groups" doc:"The consumer groups that are affected"`
}

// Group is the effect on one consumer group.
type Group struct {
	Group       string `json:"group" doc:"The group's name"`
	Topic       string `json:"topic" doc:"The topic that it reads"`
	Kafka       bool   `json:"kafka,omitempty" doc:"It is a Kafka group that commits offsets"`
	Replayed    uint64 `json:"replayed" doc:"Messages that it has finished or passed, and will get"`
	Skipped     uint64 `json:"skipped" doc:"Unfinished messages that it will not get"`
	Delayed     uint64 `json:"delayed" doc:"The skipped messages that are not due yet"`
	KeptDelayed uint64 `json:"kept_delayed" doc:"Delayed messages before the position of a reset that it still gets"`
	Members     uint32 `json:"members" doc:"The number of its members"`
}

// Loses reports whether a message is removed, or a group skips one.
func (r *Report) Loses() bool {
	return r.Messages > 0 || slices.ContainsFunc(r.Groups, func(g Group) bool { return g.Skipped > 0 })
}

// Replays reports whether a group gets a message again.
func (r *Report) Replays() bool {
	return slices.ContainsFunc(r.Groups, func(g Group) bool { return g.Replayed > 0 })
}

func newReport(topic string, e *client.Effect) *Report {
	r := &Report{
		Refusal: e.Refusal, Messages: e.Messages, Delayed: e.Delayed, Approximate: e.Approximate, Groups: []Group{},
		Compacts: e.Compacts,
	}
	for _, g := range e.Groups {
		r.Groups = append(r.Groups, Group{
			Group: g.Group, Topic: topic, Replayed: g.Replayed, Skipped: g.Skipped, Delayed: g.Delayed, Members: g.Members,
		})
	}
	return r
}

// Reset describes the result of client.Client.PreviewReset.
func Reset(topic string, e *client.Effect) *Report {
	r := newReport(topic, e)
	for i := range r.Groups { // there is one
		for _, m := range e.Moves {
			r.Groups[i].KeptDelayed += m.KeptDelayed
		}
		r.sayReset(&r.Groups[i])
	}
	return r.finish()
}

func (r *Report) sayReset(g *Group) {
	if g.Replayed > 0 {
		r.say("%s will receive %s again.", g.title(), count(g.Replayed, "message"))
	}
	if g.Skipped > 0 {
		r.say("%s will skip %s%s.", g.title(), count(g.Skipped, "unfinished message"), includingDelayed(g.Delayed))
	}
	if g.Replayed == 0 && g.Skipped == 0 {
		r.say("%s will neither receive a finished message again nor skip one.", g.title())
	}
	if g.KeptDelayed > 0 {
		r.say("It will still receive %s from before the new position.", count(g.KeptDelayed, "delayed message"))
	}
}

// GroupDeletion describes the result of client.Client.PreviewDeleteGroup.
func GroupDeletion(topic string, e *client.Effect) *Report {
	r := newReport(topic, e)
	for i := range r.Groups {
		r.sayGroupDeletion(&r.Groups[i])
	}
	return r.finish()
}

func (r *Report) sayGroupDeletion(g *Group) {
	r.say("%s loses its position in topic %q, where it has %s%s.",
		g.title(), g.Topic, count(g.Skipped, "unfinished message"), includingDelayed(g.Delayed))
	if g.Members > 0 && !g.Kafka {
		r.say("It has %s.", count(uint64(g.Members), "member"))
	}
}

// GroupUpdate describes the result of client.Client.PreviewUpdateGroup.
func GroupUpdate(topic, group string, e *client.Effect) *Report {
	r := newReport(topic, e)
	r.sayRisks(fmt.Sprintf("Group %q", group), e.Risks)
	if !r.Risky {
		r.say("The change makes group %q neither skip nor reorder a message.", group)
	}
	// A count of 0 is left out, because the settings also apply to later messages.
	for _, g := range r.Groups { // there is one
		if g.Skipped > 0 {
			bound := ""
			if r.Approximate || g.Members > 0 { // those that were not read, or are being handled, count as skipped
				bound = "up to "
			}
			r.say("Of the messages that it has now, it will skip %s%s%s.",
				bound, count(g.Skipped, "unfinished message"), includingDelayed(g.Delayed))
		}
	}
	return r.finish()
}

func (r *Report) sayRisks(title string, risks []string) {
	r.Risky = len(risks) > 0
	for _, risk := range risks {
		r.say("%s will %s.", title, risk)
	}
}

func (r *Report) say(format string, args ...any) {
	r.Summary = append(r.Summary, fmt.Sprintf(format, args...))
}

func (r *Report) finish() *Report {
	if r.Approximate {
		r.say("These numbers are estimates, and may leave out delayed messages: not every message could be read in time.")
	}
	return r
}

func (g *Group) title() string {
	if g.Kafka {
		return fmt.Sprintf("Kafka group %q", g.Group)
	}
	return fmt.Sprintf("Group %q", g.Group)
}

func includingDelayed(n uint64) string {
	if n == 0 {
		return ""
	}
	return ", including " + count(n, "delayed message")
}

func count(n uint64, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.FormatUint(n, 10) + " " + noun
}
