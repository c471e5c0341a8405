package upgrade

import "testing"

func TestWithFlags(t *testing.T) {
	const flag = "--manifest-repository=https://example.com/fleet"
	for _, test := range []struct {
		before Environment
		flag   string
		want   Environment // "" for an error
	}{
		{"", flag, `HOLDFAST_ARGS="` + flag + "\"\n"},
		{"#HOLDFAST_ARGS=x\nHTTPS_PROXY=p", flag, "#HOLDFAST_ARGS=x\nHTTPS_PROXY=p\nHOLDFAST_ARGS=\"" + flag + "\"\n"},
		{"HOLDFAST_ARGS=-v\nHOLDFAST_ARGS='--manifest-repository old --config /c'\n", flag, `HOLDFAST_ARGS="--config /c ` + flag + "\"\n"},
		{"HOLDFAST_ARGS=--manifest-repository-ref=main --manifest-repository=old", flag, `HOLDFAST_ARGS="--manifest-repository-ref=main ` + flag + "\"\n"},
		{`HOLDFAST_ARGS="--config '/a b'"`, flag, ""},
		{"HOLDFAST_ARGS=\"--config \\\n/c\"", flag, ""},
		{"", "--config=/a b", ""},
	} {
		got, err := test.before.withFlags([]string{test.flag})
		if got != test.want || (err != nil) != (test.want == "") {
			t.Errorf("%q: got %q, %v; want %q", test.before, got, err, test.want)
		}
	}
}
