package corndogstest

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const startPatience = time.Minute

// Start starts an empty server on a free port of this machine, and gives its address. It ends with the test.
//
// The program is the one that the variable CORNDOGS_BIN names, else `corndogs` on the PATH. The options are those of `corndogs run`.
func Start(t testing.TB, options ...string) string {
	t.Helper()
	program, err := exec.LookPath(cmp.Or(os.Getenv("CORNDOGS_BIN"), "corndogs"))
	if err != nil {
		t.Fatalf("there is no program for a server: put `corndogs` on the PATH, or name it in CORNDOGS_BIN: %v", err)
	}
	server := exec.Command(program, slices.Concat([]string{
		"run", "--data-dir", filepath.Join(t.TempDir(), "data"), "--log-format", "json",
		"--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0",
	}, options)...)
	// Variables for another server are none for this one.
	server.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "CORNDOGS_") || strings.HasPrefix(variable, "DEFAULT_") || strings.HasPrefix(variable, "LOGLEVEL=")
	})
	endWithParent(server)
	log, err := server.StderrPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		t.Fatalf("the server has not started: %v", err)
	}
	// Its data is thrown away, so nothing is gained by letting it finish.
	kill := func() { _ = server.Process.Kill() }
	t.Cleanup(func() {
		kill()
		_ = server.Wait()
	})
	defer time.AfterFunc(startPatience, kill).Stop()
	address, said := waitUntilReady(log)
	if address == "" {
		t.Fatalf("the server has not started:\n%s", said)
	}
	go io.Copy(io.Discard, log)
	return address
}

// waitUntilReady gives no address if the log ends before.
func waitUntilReady(log io.Reader) (address, said string) {
	for lines := bufio.NewScanner(log); lines.Scan(); {
		said += lines.Text() + "\n"
		var line struct {
			Fields struct{ Message, Address string }
		}
		if json.Unmarshal(lines.Bytes(), &line) != nil {
			continue
		}
		switch line.Fields.Message {
		case "listening":
			address = line.Fields.Address
		case "ready":
			return address, said
		}
	}
	return "", said
}
