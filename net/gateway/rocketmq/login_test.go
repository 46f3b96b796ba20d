package rocketmq

import "testing"

func TestTokenOf_DropsTheRegionOfTheCppClient(t *testing.T) {
	for key, want := range map[string]string{
		"secret/cn-hangzhou/RocketMQ": "secret", "a/b/cn-hangzhou/RocketMQ": "a/b", "a/RocketMQ": "a/RocketMQ",
	} {
		if got := tokenOf("MQv2-HMAC-SHA1 Credential=" + key + ", SignedHeaders=x, Signature=0"); got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
}
