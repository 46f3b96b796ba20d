package main

import "fmt"

// kafkaGroupRemarks reports the Kafka groups that a corrupt row has stopped.
func (s *source) kafkaGroupRemarks() []string {
	srv := s.kafka.Load()
	if srv == nil {
		return nil
	}
	offsets, members := srv.CorruptGroups()
	remarks := corruptGroupRemarks("offsets", offsets, s.privateNames)
	return append(remarks, corruptGroupRemarks("members or configs", members, s.privateNames)...)
}

// corruptGroupRemarks names the first groups. With privateNames it only counts them.
func corruptGroupRemarks(what string, groups []string, privateNames bool) []string {
	if len(groups) == 0 {
		return nil
	}
	remark := fmt.Sprintf("Kafka groups with corrupt %s: %d", what, len(groups))
	if !privateNames {
		remark += fmt.Sprintf(" %q", groups[:min(len(groups), maxNamedHolds)])
	}
	return []string{remark + ", see the leader's log"}
}
