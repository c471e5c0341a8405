package diskconfig

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// describe summarizes in one line the settings and classes derived from a section.
func describe(text string) string {
	var c Config
	if err := yaml.UnmarshalStrict([]byte(text), &c); err != nil {
		return err.Error()
	}
	s, err := c.Settings("/node/volumes", "/node/links")
	if err != nil {
		return err.Error()
	}
	var line strings.Builder
	fmt.Fprintf(&line, "default %q", c.Default())
	for _, class := range c.StorageClasses() {
		disks := s.StorageClassMap[class.Name]
		fmt.Fprintf(&line, "; %s %s %s", class.Name, *class.ReclaimPolicy, s.DirectoryClassMap[class.Name].HostDir+disks.MountDir)
	}
	return line.String() + "."
}

func TestSection(t *testing.T) {
	for _, tc := range []struct{ text, want string }{
		{`{}`, `default "local-path"; local-path Delete /node/volumes.`},
		{`defaultClass: ""`, `default ""; local-path Delete /node/volumes.`},
		{`directoryClassMap: {local-path: {reclaimPolicy: Retain}}`, `local-path Retain /node/volumes.`},
		{`directoryClassMap: {local-path: {hostDir: /srv}}`, `local-path Delete /srv.`},
		{`{defaultClass: ssd, storageClassMap: {ssd: {hostDir: /mnt}}}`, `default "ssd"; local-path Delete /node/volumes; ssd Delete /mnt.`},
		{`storageClassMap: {ssd: {hostDir: /mnt, blockCleanerCommand: [/bin/mine]}}`, `ssd Delete /mnt.`},
		{`directoryClassMap: {local-path: {aliases: [standard], reclaimPolicy: Retain}}`, `local-path Retain /node/volumes; standard Retain .`},
		{`directoryClassMap: {kept: {hostDir: /node/volumes, reclaimPolicy: Retain}}`, `kept Retain /node/volumes; local-path Delete /node/volumes.`},
		{`{directoryClassMap: {local-path: {aliases: [ssd]}}, storageClassMap: {ssd: {hostDir: /mnt}}}`, `aliases: "ssd" is a class in storageClassMap`},
		{`storageClassMap: {ssd: {deviceSelector: {rotational: false}}}`, `ssd Delete /node/links/ssd.`},
		{`storageClassMap: {ssd: {deviceSelector: {}}}`, `storageClassMap.ssd.deviceSelector: it would match every disk`},
		{`storageClassMap: {ssd: {deviceSelector: {minSize: 1}, namePattern: a}}`, `use deviceSelector.paths`},
		{`storageClassMap: {a: {deviceSelector: {minSize: 1}, hostDir: /mnt}, b: {hostDir: /mnt/}}`, `cannot share its directory with class b`},
		{`{directoryClassMap: {local-path: {adoptFrom: /mnt/old}}, storageClassMap: {ssd: {hostDir: /mnt}}}`, `adoptFrom: overlaps the discovery directory`},
		{`defaultClass: ssd`, `disks: defaultClass: "ssd": want one of ["local-path"]`},
		{`directoryClassMap: {big: {}}`, `disks: directoryClassMap.big.hostDir`},
		{`directoryClassMap: {big: {hostDir: /srv, size: 1}}`, `unknown field "size"`},
		{`directoryClassMap: {local-path: {reclaimPolicy: Recycle}}`, `reclaimPolicy of class local-path`},
		{`storageClassMap: {local-path: {hostDir: /mnt}}`, `is in storageClassMap, too`},
		{`storageClassMap: {ssd: {hostDir: /node}}`, `overlaps the discovery directory of class ssd`},
	} {
		if got := describe(tc.text); !strings.Contains(got, tc.want) {
			t.Errorf("%s:\n got %s\nwant %s", tc.text, got, tc.want)
		}
	}
}
