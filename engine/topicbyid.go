package engine

import "github.com/mortarmq/mortarmq/engine/coord"

// TopicByID returns the topic that has this id now. Any goroutine may call it; it takes no lock.
func (e *Engine) TopicByID(id uint16) (*coord.Topic, bool) { return e.coord.Registry().Topic(id) }

// TopicByID is Engine.TopicByID for a cluster node, whatever its role.
func (n *Node) TopicByID(id uint16) (*coord.Topic, bool) {
	if e := n.engine.Load(); e != nil {
		return e.TopicByID(id)
	}
	return nil, false
}
