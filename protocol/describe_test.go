package protocol

import (
	"errors"
	"reflect"
	"testing"
)

func TestDescribeResult_HasFrozenBytes(t *testing.T) {
	const result = "\x00\x07\x00\x02\x01\x00\x02{}"
	want := DescribeResult{DeclareResult{TopicID: 7, Partitions: 2, Existed: true}, []byte("{}")}
	if got := string(want.AppendOK(nil)); got != "\x00\x00\x00\x0f\x09\x02\x00\x00\x00\x09"+result {
		t.Errorf("encoded %q", got)
	}
	var got DescribeResult
	if err := got.Decode([]byte(result)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	for n := range len(result) {
		if err := got.Decode([]byte(result[:n])); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
}
