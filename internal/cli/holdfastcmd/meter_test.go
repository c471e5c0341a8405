package holdfastcmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestBriefMeterOmitsOnlyDetailsAndRepetitions(t *testing.T) {
	const volumes = 30
	for format, want := range map[cli.Format]int{cli.Table: maxDetailLines + 2, cli.Wide: 2*volumes + 1} {
		var out strings.Builder
		m := newBriefMeter(&out, format)
		for i := range volumes {
			m.Step("Warning: about the host")
			m.Detail(fmt.Sprint("uploading ", i))
		}
		m.Step("Warning: about the last volume")

		text := out.String()
		if got := strings.Count(text, "\n"); got != want || !strings.HasSuffix(text, "Warning: about the last volume\n") {
			t.Errorf("format %q: got %d lines, want %d that end with the warning:\n%s", format, got, want, text)
		}
	}
}

func TestOmissionLinesNameEverything(t *testing.T) {
	var omitted []claimdata.Omission
	for _, name := range []string{"a", "b", "c", "d"} {
		omitted = append(omitted,
			claimdata.Omission{Claim: "shop/" + name, Reason: "it is excluded"},
			claimdata.Omission{Claim: "shop/" + name, Path: "cache", Reason: "it is excluded"},
			claimdata.Omission{Claim: "/srv/" + name, Reason: "it is excluded"},
			claimdata.Omission{Claim: "/srv", Path: "/srv/mnt/" + name, Reason: "it is a mount"},
		)
	}
	omitted = append(omitted, claimdata.Omission{Claim: "shop/e", Reason: "it is not bound"}, claimdata.Omission{Reason: "the images"})

	want := []string{
		"the data of 4 claims (shop/a, shop/b, shop/c, shop/d): it is excluded",
		"cache in 4 claims (shop/a, shop/b, shop/c, shop/d): it is excluded",
		"4 paths (/srv/a, /srv/b, /srv/c, /srv/d): it is excluded",
		"4 paths (/srv/mnt/a, /srv/mnt/b, /srv/mnt/c, /srv/mnt/d): it is a mount",
		"the data of claim shop/e: it is not bound",
		"the images",
	}
	if diff := cmp.Diff(omissionLines(omitted, true), want); diff != "" {
		t.Errorf("lines (-got +want):\n%s", diff)
	}
	if got := omissionLines(omitted, false); len(got) != len(omitted) {
		t.Errorf("the wide format has %d lines for %d omissions", len(got), len(omitted))
	}
}
