//go:build !linux

package corndogstest

import "os/exec"

// endWithParent needs Linux.
func endWithParent(*exec.Cmd) {}
