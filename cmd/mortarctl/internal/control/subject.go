package control

import (
	"fmt"
	"slices"
	"strings"
)

// Subject is what a request is about. It returns a copy of a registry without the topics and the problems that cannot
// delay that request, for explaining a timeout.
type Subject func(*Registry) *Registry

// AboutTopic is the Subject of a request to create, extend or delete a topic.
func AboutTopic(name string) Subject {
	return func(r *Registry) *Registry {
		t, exists := r.Topics[name]
		needed := r.Unavailable(&t)
		anyGroup := exists && t.Route == nil && len(t.Placement.Groups) == 0 // the controller has yet to choose
		unrelated := func(problem string) bool { return !strings.HasPrefix(problem, fmt.Sprintf("topic %q", name)) }
		return r.narrow([]string{name}, func(g *Group) {
			g.Kafka, g.Lagging = KafkaHealth{}, nil
			if (!anyGroup && !slices.Contains(needed, g.Name)) || g.Health != Down {
				g.Problems = slices.DeleteFunc(slices.Clone(g.Problems), unrelated)
			}
		})
	}
}

// AboutGroup is the Subject of a request to add, change or remove a group, or to make it a member of the Kafka cluster.
func AboutGroup(name string) Subject {
	return func(r *Registry) *Registry {
		needed := []string{name}
		if r.Kafka.Member(name) != nil {
			needed = append(needed, r.Kafka.Home().Group)
		}
		unannounced := slices.DeleteFunc(r.TopicsOn(name), func(topic string) bool { return r.Topics[topic].Announced })
		return r.narrow(unannounced, func(g *Group) {
			g.Lagging = nil
			if !slices.Contains(needed, g.Name) {
				g.Kafka, g.Problems = KafkaHealth{}, nil
			}
		})
	}
}

// narrow returns a copy with only these topics, and with each group as edit leaves it.
func (r *Registry) narrow(topics []string, edit func(*Group)) *Registry {
	narrowed := *r
	narrowed.Groups, narrowed.Topics = map[string]Group{}, map[string]Topic{}
	for name, g := range r.Groups {
		edit(&g)
		narrowed.Groups[name] = g
	}
	for _, name := range topics {
		if t, ok := r.Topics[name]; ok {
			narrowed.Topics[name] = t
		}
	}
	return &narrowed
}
