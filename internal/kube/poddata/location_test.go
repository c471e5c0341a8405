package poddata

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestFreeFieldsStayInTheirLocation(t *testing.T) {
	for source, want := range map[string]Location{
		`persistentVolumeClaim: {claimName: db}`:                       "claim user/db/part",
		`persistentVolumeClaim: {claimName: a..b}`:                     "claim user/a..b/part",
		`persistentVolumeClaim: {claimName: "../claim shop/db"}`:       "claim user/%2E%2E/claim shop/db/part",
		`persistentVolumeClaim: {claimName: "a/../../hostPath /srv"}`:  "claim user/a/%2E%2E/%2E%2E/hostPath /srv/part",
		`nfs: {server: nas, path: /a/../db}`:                           "NFS export nas:/db/part",
		`nfs: {server: "a/../claim shop/db/", path: /}`:                "NFS export a/%2E%2E/claim shop/db/:/part",
		`csi: {driver: smb, volumeAttributes: {source: //nas/db}}`:     "CSI volume smb source=/nas/db/part",
		`csi: {driver: smb, volumeAttributes: {a: "/../hostPath /b"}}`: "CSI volume smb a=/%2E%2E/hostPath /b/part",
	} {
		var volume corev1.Volume
		if err := yaml.UnmarshalStrict([]byte(source), &volume); err != nil {
			t.Fatal(err)
		}
		if got := sourceOf("user", &volume).locate("part"); got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}

func TestSharedAgreesWithOverlap(t *testing.T) {
	dirs := Directories{{Namespace: "ns", Name: "db"}: HostPath("/a/b")}
	all := []Location{
		HostPath("/"), HostPath("/a"), HostPath("/a-b"), HostPath("/ab"), HostPath("/a/b"), HostPath("/a/b/c"), HostPath("/a/c"),
		Claim("ns", "db").Join("d"), Claim("ns", "db2"),
	}
	for subset := range 1 << len(all) {
		var others []Location
		for i, l := range all {
			if subset&(1<<i) != 0 {
				others = append(others, l)
			}
		}
		want := slices.DeleteFunc(slices.Clone(all), func(l Location) bool {
			return !slices.ContainsFunc(others, func(other Location) bool { return dirs.Overlap(l, other) })
		})
		if got := dirs.Shared(all, others); !slices.Equal(got, want) {
			t.Fatalf("with %q: got %q, want %q", others, got, want)
		}
	}
}

// Allocations stand for the work.
func TestComparisonsDoNotVisitEachPair(t *testing.T) {
	const mounts = 300
	var data [2][]Location
	var programs [2][]Program
	for pod := range data {
		for i := range mounts {
			l := Claim("user", "data").Join(fmt.Sprintf("%d/%040d", pod, i))
			data[pod] = append(data[pod], l)
			programs[pod] = append(programs[pod], Program{Data: l})
		}
	}
	for name, compare := range map[string]func(){
		"Shared":     func() { Directories{}.Shared(data[0], data[1]) },
		"Duplicates": func() { Directories{}.Duplicates(programs[0], programs[1]) },
	} {
		if got := testing.AllocsPerRun(1, compare); got > 10*mounts {
			t.Errorf("%s: got %v allocations for %d mounts", name, got, mounts)
		}
	}
}
