package engine

import "github.com/mortarmq/mortarmq/engine/port"

// TopicByID returns the topic that has this id now. Any goroutine may call it; it takes no lock.
func (e *Engine) TopicByID(id uint16) (*port.Topic, bool) { return e.coord.Registry().Topic(id) }

// topicName returns the name of a topic, or "" if it has been deleted.
func (e *Engine) topicName(id uint16) string {
	if t, ok := e.TopicByID(id); ok {
		return t.Name
	}
	return ""
}
