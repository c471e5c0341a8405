package runtimehost

import (
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

func TestMessageFields(t *testing.T) {
	message := []byte(stringsMessage("first", "second").ProtoReflect().GetUnknown())
	message = protowire.AppendTag(message, 3, protowire.VarintType)
	message = protowire.AppendVarint(message, 5<<30)

	if got := fieldValues(message, 2); len(got) != 1 || string(got[0]) != "second" {
		t.Errorf("field 2 = %q", got)
	}
	if got := numberField(message, 3); got != 5<<30 {
		t.Errorf("field 3 = %d", got)
	}
	if got := numberField(message, 4); got != 0 {
		t.Errorf("an absent field = %d", got)
	}
	for length := range len(message) {
		if got := numberField(message[:length], 3); got != 0 {
			t.Errorf("a message cut after %d bytes has field 3 = %d", length, got)
		}
	}
}
