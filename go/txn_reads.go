package pinion

// The reads of a transaction that are under way together: its gets, scans and locks.
//
// A read holds the attempt's mutex until it is sent, behind the writes that were buffered before
// it. The store takes the calls in that order. A read only ever waits here for others of its own
// transaction that are sent, so no transaction can take the slot that a lock's owner needs.

const (
	txnReadsMax = 64
	// A store stops reading from a connection that has 1,024 calls in flight, and the reads behind
	// a lock may stay for long. From this number on, each transaction has one read in flight.
	crowdedLinkCalls = 512
)

// read runs a function that makes one call. That unlocks the mutex while it waits for the answer.
func (tx *Txn) read(call func() *Error) *Error {
	tx.reading.Add(1)
	defer tx.reading.Add(-1)
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for tx.check() == nil && !tx.session.hasSlot() {
		tx.readEnded.Wait()
	}
	// There may be a slot for the next waiter too.
	tx.readEnded.Signal()
	if err := tx.check(); err != nil {
		return err
	}
	err := call()
	tx.readEnded.Signal()
	// If the attempt has failed meanwhile, this call may only have heard of the rollback.
	if earlier := tx.check(); earlier != nil {
		return earlier
	}
	// The store knows whether a transaction can go on after a read that it has found wrong.
	mayGoOn := err.isAny(ErrInvalidArgument, ErrPermissionDenied, ErrLockHeld)
	if err != nil && (tx.hasLostWrites || !mayGoOn) {
		tx.fail(err)
	}
	return err
}

// hasSlot reports whether a further read may be sent. The attempt must not have failed.
func (s *session) hasSlot() bool {
	if s.callsInFlight == 0 {
		return true
	}
	return s.callsInFlight < txnReadsMax && s.link.conn.Activity().Unanswered < crowdedLinkCalls
}

// lockForCommit locks the mutex, and fails the attempt if a read is under way.
func (tx *Txn) lockForCommit() {
	// Such a read may end during the wait for the mutex, and another one may be sent.
	wasReading := tx.reading.Load() > 0
	tx.mu.Lock()
	if wasReading || !tx.hasEnded && tx.session.callsInFlight > 0 {
		tx.hasDroppedRead.Store(true)
	}
}

// leaveSession ends an attempt of Transact. Afterwards none of its reads uses the session.
func (tx *Txn) leaveSession() {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.hasEnded = true
	// The rollback ends a wait for a lock. After a conflict, the store is needed for the restart.
	if tx.session.callsInFlight > 0 && !tx.failure.isAny(ErrConflict) {
		tx.session.release()
	}
	for tx.session.callsInFlight > 0 {
		tx.readEnded.Wait()
	}
	tx.readEnded.Signal()
}
