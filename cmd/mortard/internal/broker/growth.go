package broker

// fixedCountUser implements engine.Options.FixedCountUser. The engine opens before the client port does.
func (s *source) fixedCountUser(id uint16, name string) string {
	if srv := s.client.Load(); srv != nil {
		return srv.FixedCountUser(id, name)
	}
	return ""
}

// plainTopicUsers implements kafka.Options.PlainTopicUsers.
func (s *source) plainTopicUsers(id uint16, name string) []string {
	if srv := s.client.Load(); srv != nil {
		return srv.PlainTopicUsers(id, name)
	}
	return nil
}
