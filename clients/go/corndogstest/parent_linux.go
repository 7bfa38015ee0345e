package corndogstest

import (
	"os/exec"
	"syscall"
)

// endWithParent is for tests that panic or time out, which run no cleanups.
func endWithParent(server *exec.Cmd) {
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
