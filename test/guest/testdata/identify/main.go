// Command identify prints the identity of each device that its arguments name, one on a line.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

func main() {
	for _, entry := range diskprobe.New().InspectAll(context.Background(), os.Args[1:]) {
		if entry.Err != nil {
			panic(entry.Err)
		}
		fmt.Println(entry.Identity)
	}
}
