// Command ctr is containerd's client, with one more command: "ctr apparmor-profile NAME" prints
// containerd's default AppArmor profile. The node needs that text to replace an outdated profile,
// which containerd never does.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/containerd/containerd/v2/cmd/ctr/app"
	"github.com/containerd/containerd/v2/contrib/apparmor"
)

func main() {
	if err := run(context.Background(), os.Args); err != nil {
		fmt.Fprintln(os.Stderr, "ctr:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, argv []string) error {
	if len(argv) != 3 || argv[1] != "apparmor-profile" {
		return app.New().Run(ctx, argv)
	}
	profile, err := apparmor.DumpDefaultProfile(argv[2])
	if err != nil {
		return err
	}
	_, err = os.Stdout.WriteString(profile)
	return err
}
