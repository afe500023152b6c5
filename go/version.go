package pinion

// A store from before the last release ignores fields on which the client relies. The handshake
// refuses it, so no other code handles one.

import (
	"fmt"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// The last release is 0.6.0.
	oldestStoreMinor = 6
	upgradeFirst     = "upgrade the stores before their clients"
)

func checkVersion(version string) error {
	var minor int
	if _, err := fmt.Sscanf(version, "0.%d.", &minor); err != nil || minor >= oldestStoreMinor {
		return nil
	}
	const text = "it has version %s, and this client needs 0.%d.0 or later"
	reason := fmt.Sprintf(text, version, oldestStoreMinor)
	return &rpc.Exception{Type: rpc.Unimplemented, Reason: reason}
}
