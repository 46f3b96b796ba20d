// Package kafkaimport implements "mortarmq import kafka": it copies topics from Apache Kafka with every offset kept,
// verifies the copy, finishes the move and reverts it. It speaks Kafka's protocol to both sides, with the additions
// of package importwire.
//
// The copy has no checkpoint besides the end of each partition in MortarMQ. The broker stores an entry only at the
// offset that it names, so a repeated, late or competing request cannot duplicate or move a message.
package kafkaimport
