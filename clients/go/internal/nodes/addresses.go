package nodes

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
)

const defaultPort = "5080"

var schemePorts = map[string]string{"http": "80", "https": "443"}

// Addresses parses a comma-separated list of nodes. It returns each as HOST:PORT, and whether they require TLS.
func Addresses(all string) (addresses []string, isSecure bool, err error) {
	schemes := map[string]bool{}
	for address := range strings.SplitSeq(all, ",") {
		scheme, host := "", strings.TrimSpace(address)
		if before, after, isURL := strings.Cut(host, "://"); isURL && schemePorts[strings.ToLower(before)] != "" {
			scheme, host = strings.ToLower(before), strings.TrimSuffix(after, "/")
		}
		whole, ok := withPort(host, cmp.Or(schemePorts[scheme], defaultPort))
		if !ok {
			return nil, false, fmt.Errorf("an address must be HOST, HOST:PORT, or an http or https URL without a path, got %q", address)
		}
		addresses, schemes[scheme] = append(addresses, whole), true
	}
	if schemes["http"] && schemes["https"] {
		return nil, false, fmt.Errorf("the addresses must not mix http and https, got %q", all)
	}
	return addresses, schemes["https"], nil
}

func withPort(address, defaultPort string) (string, bool) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]"), defaultPort
	}
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return "", false
	}
	whole := net.JoinHostPort(host, port)
	if _, err := netip.ParseAddr(host); err == nil {
		return whole, true
	}
	_, err = url.Parse("http://" + whole)
	isNumber := strings.Trim(host, "0123456789") == ""
	return whole, err == nil && !isNumber && !strings.ContainsAny(host, ":/@?#[]")
}
