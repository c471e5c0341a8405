package nodeconfig

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

func TestCheckBackups(t *testing.T) {
	const valid = "repository: /mnt/usb/edge, passwordFile: /pw, "
	for section, want := range map[string]string{
		"":                  "",
		"warnIfNone: false": "",
		valid:               "",
		`repository: "s3:https://s3.example.com:9000/edge", passwordFile: /pw`: "",
		`repository: "sftp:me@far:/srv/edge", passwordFile: /pw`:               "",
		`repository: "rest:https://me:hunter2@far/", passwordFile: /pw`:        "the address has a password",
		`repository: "https://far/edge", passwordFile: /pw`:                    "backups.repository: want",
		"repository: /var/lib/holdfast/repo, passwordFile: /pw":                "is inside /var/lib/holdfast",
		"repository: /mnt/usb/edge":                                            "backups.passwordFile",
		"passwordFile: /pw":                                                    "backups.repository is missing",
		valid + "schedule: hourly":                                             "backups.schedule",
		valid + "schedule: TZ=UTC":                                             "backups.schedule",
		valid + `schedule: "0 0 31 2 *"`:                                       "names no day",
		valid + "uploadLimit: 10":                                              "backups.uploadLimit",
		valid + "uploadLimit: 0":                                               "",
		"paths: {/data: exclude, /data/photos: live}":                          "",
		"paths: {/data/: live}":                                                "backups.paths",
		"paths: {/data/*: exclude}":                                            "without wildcards",
		valid + "paths: {/data: skip}":                                         "want one of frozen, consistent, live, exclude",
		valid + "hostPaths: [srv]":                                             "backups.hostPaths[0]",
		valid + "retention: {last: 0}":                                         "backups.retention.last",
		valid + "retention: {daily: 3}, appendOnly: true":                      "has no effect",
	} {
		c := Config{RootDir: "/var/lib/holdfast", ManifestDir: "/etc/manifests"}
		if err := yaml.UnmarshalStrict([]byte("{"+section+"}"), &c.Backups); err != nil {
			t.Fatal(err)
		}
		var got string
		if err := c.checkBackups(); err != nil {
			got = err.Error()
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", section, got, want)
		}
	}
}
