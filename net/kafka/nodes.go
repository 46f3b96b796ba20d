package kafka

// SetNodes replaces Options.Nodes. Clients learn the new addresses with their next metadata request.
func (s *Server) SetNodes(nodes []Node) error {
	o := s.opts
	o.Nodes = nodes
	endpoints, err := o.prepare()
	if err == nil {
		s.endpoints.Store(&endpoints)
	}
	return err
}

func (s *Server) nodes() []endpoint { return *s.endpoints.Load() }
