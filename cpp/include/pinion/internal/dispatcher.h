// Sends a client's calls, repeats those that may be repeated, and ends them at their deadlines.
//
// All decisions are made in `iterate`, which runs when the event loop has nothing else to do. So
// the calls that were started together go out together, and no timer delays them. A client has one
// timer for all calls. A call is sent only on a connection that has already answered.
#pragma once

#include "discovery.h"
#include "failover.h"
#include "gets.h"
#include "pace.h"
#include "pause.h"
#include "relief.h"

#include <list>
#include <set>

namespace pinion::internal {

class Dispatcher final : private kj::TaskSet::ErrorHandler {
 public:
  Dispatcher(kj::AsyncIoProvider& io, const std::vector<std::string>& addresses,
             const Options& options)
      : timer(io.getTimer()),
        failoverAfter(options.failoverAfter),
        notifier(options.onNotice),
        stores(io, addresses, options, notifier),
        discovery(stores, options) {}

  ~Dispatcher() noexcept(false) {
    Error closed{ErrorKind::CLOSED, "the client was destroyed"};
    while (Call* call = firstOf(sent)) call->reject(unanswered(closed, call->plan.effect).error);
    while (Call* call = firstOf(paused)) call->reject(closed);
    while (Call* call = firstOf(held)) call->reject(closed);
    for (TrafficClass traffic : TRAFFIC_CLASSES) rejectWaiting(traffic, closed);
    for (const Opened& open : stores.connections()) open->close("the client was destroyed");
  }

  // Starts a call of a subclass of `CallFor<Result>`, whose constructor gets the arguments.
  template <typename Result, typename Subclass, typename... Arguments>
  kj::Promise<Result> start(Arguments&&... arguments) {
    return kj::newAdaptedPromise<Result, Started<Subclass>>(*this,
                                                            std::forward<Arguments>(arguments)...);
  }

  // Starts a call. For each try, `send(connection, plan)` sends the request. `read(answer)` makes
  // the result of an answer that is no error.
  template <typename Result, typename Send, typename Read>
  kj::Promise<Result> call(Plan plan, Send send, Read read) {
    return start<Result, Simple<Result, Send, Read>>(kj::mv(plan), kj::mv(send), kj::mv(read));
  }

  kj::Promise<void> sleepUntil(kj::TimePoint time) { return timer.atTime(time); }

  // Lets a call go on until it ends or the client is destroyed, and ignores its error.
  void detach(kj::Promise<void> call) {
    tasks.add(call.catch_([](kj::Exception&& /*ignored*/) {}));
  }

  const Notices& notices() const { return notifier; }

  KeyPauses& keyPauses() { return pausedKeys; }

  // The generation of the client's cluster, for `checkGeneration`.
  uint64_t generation() const { return stores.generation(); }

  size_t waitingCount(TrafficClass traffic) { return waitingIn(traffic).size(); }

  // The store has taken the flight's bytes, so they no longer hold up the calls of its traffic
  // class.
  void releaseBytes(Flight& flight) {
    flight.connection->load(flight.traffic).bytes -= std::exchange(flight.bytes, 0);
    wake();
  }

 private:
  // The store answers at the deadline, and its answer may say that a write was not done.
  static constexpr kj::Duration GRACE = 250 * kj::MILLISECONDS;
  // After this time without a look at the sockets, the loop takes one before the next iteration.
  static constexpr kj::Duration UNPOLLED_MAX = 10 * kj::MILLISECONDS;
  // A call that its user's limit holds back is refused again within this time.
  static constexpr kj::Duration LIMIT_RECENT_FOR = 2 * kj::SECONDS;
  static constexpr const char* RATE_LIMITED = "rateLimited";
  static constexpr const char* CUT_OFF = "cutOff";
  static constexpr const char* LATE = "a call got no answer in time";
  static constexpr size_t CONNECTIONS_MAX = 128;

  template <typename Subclass>
  struct Started final : Subclass {
    template <typename Fulfiller, typename... Arguments>
    Started(Fulfiller& fulfiller, Dispatcher& dispatcher, Arguments&&... arguments)
        : Subclass(fulfiller, std::forward<Arguments>(arguments)...) {
      dispatcher.enqueue(*this);
      dispatcher.wake();
    }

    // The subclass may own the last reference to the dispatcher, which ends the calls that it has.
    ~Started() noexcept(false) override { this->leave(); }
  };

  template <typename Result, typename Send, typename Read>
  class Simple : public CallFor<Result> {
   public:
    Simple(kj::PromiseFulfiller<Result>& fulfiller, Plan plan, Send send, Read read)
        : CallFor<Result>(fulfiller, kj::mv(plan)), sender(kj::mv(send)), reader(kj::mv(read)) {}

    kj::Promise<void> send(Flight& flight) override {
      return this->await(flight, sender(*flight.connection, this->plan), reader);
    }

   private:
    Send sender;
    Read reader;
  };

  static Call* firstOf(const Schedule& schedule) {
    return schedule.empty() ? nullptr : schedule.begin()->second;
  }

  static Call* firstDue(const Schedule& schedule, kj::TimePoint time) {
    return schedule.empty() || schedule.begin()->first > time ? nullptr : firstOf(schedule);
  }

  Schedule& waitingIn(TrafficClass traffic) { return waiting.at(static_cast<size_t>(traffic)); }

  Pace& paceOf(TrafficClass traffic) { return paces.at(static_cast<size_t>(traffic)); }

  void enqueue(Call& call) {
    if (waitingIn(call.plan.traffic).empty()) paceOf(call.plan.traffic) = {};
    call.moveTo(waitingIn(call.plan.traffic), call.plan.deadline.lastStart());
  }

  void rejectWaiting(TrafficClass traffic, const Error& error) {
    while (Call* call = firstOf(waitingIn(traffic))) call->reject(error);
  }

  void wake() {
    if (std::exchange(isAwake, true)) return;
    // The latest `evalLast` runs first. The delay puts this one before the stream's flush of an
    // answer's `Finish`, so that the next call shares that system call.
    tasks.add(kj::evalLater([this] { return kj::evalLast([this] { pollAndIterate(); }); }));
  }

  void pollAndIterate() {
    if (now() - timer.now() <= UNPOLLED_MAX) return iterate();
    // The program was busy. Answers may have arrived, or the store may have closed the connection,
    // and a write that is sent there would be undetermined for no reason.
    auto polled = timer.atTime(timer.now());
    tasks.add(polled.then([this] { return kj::evalLast([this] { iterate(); }); }));
  }

  void iterate() {
    isAwake = false;
    kj::TimePoint time = now();
    if (time >= nextTick) tick(time);
    expire(time);
    expireHeld(time);
    if (largeWritesResumeAt && time >= *largeWritesResumeAt) largeWritesResumeAt.reset();
    if (smallWindowTickAt && time >= *smallWindowTickAt) {
      smallWindowTickAt = time + smallWindow.tick();
    }
    for (TrafficClass traffic : TRAFFIC_CLASSES) {
      relief.noteBlocked(traffic, dispatch(traffic, time));
    }
    if (waitingIn(TrafficClass::WRITES).empty()) {
      smallWindowTickAt.reset();
    } else if (!smallWindowTickAt) {
      smallWindowTickAt = time + smallWindow.beginTicks();
    }
    if (relief.tick(time)) relieve(time);
    if (auto due = discovery.dueAt(); due && time >= *due) discover();
    // Only calls and discovery cause iterations, so an idle client without that does not return.
    if (stores.isReturnDue(time)) tasks.add(stores.tryReturn().then([this] { wake(); }));
    setAlarm();
  }

  void discover() {
    if (!stores.current()) {
      discovery.putOff();
      return connect();
    }
    tasks.add(discovery.ask().then([this](const Opened& failed) {
      // An idle client has no other call that would take it away from this store.
      if (failed && flights.empty()) failed->retire("the store does not name the stores");
      wake();
    }));
  }

  // Sets the requests in flight aside, if the stall lasts.
  void relieve(kj::TimePoint time) {
    auto old = stores.current();
    // More calls would not get past the user's limit either.
    if (!old || stores.connections().size() >= CONNECTIONS_MAX || isLimited(time)) return;
    tasks.add(relief.relieve(old).then([this](const std::shared_ptr<Connection>& fresh) {
      if (!fresh) return;
      for (Flight& flight : flights) {
        if (std::exchange(flight.isAside, true)) continue;
        relief.stallOf(flight.traffic).noteAside();
        if (flight.traffic == TrafficClass::LARGE_WRITES) window.widen(flight.bytes);
      }
      wake();
    }));
  }

  void tick(kj::TimePoint time) {
    nextTick = time + failoverAfter / HealthCheck::TICKS_OF_FAILOVER;
    checkConnections(time);
    // A store that limits the user's rate is healthy, however late it answers.
    if (stores.hasFailing() && !isLimited(time)) search();
  }

  // Probes the connections with late calls, and closes those that are not current and unused.
  void checkConnections(kj::TimePoint time) {
    struct Use {
      bool isInUse = false;
      bool hasLateCall = false;
      bool hasUpload = false;
    };
    std::map<const Connection*, Use> uses;
    for (const Flight& flight : flights) {
      bool isTransaction = flight.traffic == TrafficClass::TRANSACTIONS;
      // If the callers have gone, nothing else notices that the request is overdue.
      if (!isTransaction && time > flight.deadline + GRACE) {
        stores.leaveAfterTimeout(*flight.connection, LATE);
      }
      kj::Duration wait =
          (flight.traffic == TrafficClass::WATCHES ? WAIT_MS_MAX : 0) * kj::MILLISECONDS;
      Use& use = uses[flight.connection.get()];
      use.isInUse = use.isInUse || isTransaction || hasCaller(flight);
      use.hasLateCall = use.hasLateCall || time - flight.sentAt >= wait + failoverAfter / 2;
      use.hasUpload = use.hasUpload || flight.mayWaitForMemory(time);
    }
    for (const Opened& connection : stores.connections()) {
      const Use& use = uses[connection.get()];
      bool isCurrent = connection == stores.current();
      if (!isCurrent && !use.isInUse) connection->close("the connection is closed");
      connection->tick(use.hasLateCall, use.hasUpload);
    }
    stores.dropClosed();
  }

  // One search runs at a time, and a pause follows it.
  void search() {
    if (std::exchange(isSearching, true)) return;
    auto ended = stores.search().then([this] {
      recall();
      return timer.atTime(now() + failoverAfter / 2);
    });
    tasks.add(ended.then([this] { isSearching = false; }));
  }

  // Takes the calls off the abandoned connections. A raw write stays until its deadline, because
  // only its answer can tell its outcome. Another store can tell that of a commit.
  void recall() {
    kj::TimePoint time = now();
    for (Flight& flight : flights) {
      // The calls of a connection that has ended fail by themselves.
      const Connection& old = *flight.connection;
      if (!old.losesReads() || !old.isOpen() || flight.effect == Effect::RAW_WRITE) continue;
      for (Call* call : flight.calls) {
        if (call == nullptr || (call->plan.pinned && old.isAlive())) continue;
        if (call->plan.pinned) {
          Error left{ErrorKind::UNAVAILABLE, old.name() + ": " + old.whyLeft()};
          call->reject(unanswered(left, flight.effect).error);
        } else if (time < call->plan.deadline.lastStart()) {
          enqueue(*call);
        }
      }
    }
    wake();
  }

  static bool hasCaller(const Flight& flight) {
    return std::any_of(flight.calls.begin(), flight.calls.end(), [](Call* call) { return call; });
  }

  void expire(kj::TimePoint time) {
    while (Call* call = firstDue(paused, time)) enqueue(*call);
    while (Call* call = firstDue(sent, time)) {
      stores.leaveAfterTimeout(call->connection(), LATE);
      Error late{ErrorKind::TIMED_OUT, call->connection().name() + " did not answer in time"};
      rejectSent(*call, unanswered(late, call->plan.effect).error);
    }
    for (TrafficClass traffic : TRAFFIC_CLASSES) {
      while (Call* call = firstDue(waitingIn(traffic), time)) {
        auto unreachable = call->plan.pinned ? std::nullopt : stores.whyUnreachable();
        call->reject(unreachable ? *unreachable : unsentError(time));
      }
    }
  }

  void expireHeld(kj::TimePoint time) {
    if (!pause) return;
    bool isOver = pause->isOver(time, stores.current());
    while (Call* call = isOver ? firstOf(held) : firstDue(held, time)) {
      if (isOver || held.begin()->first < Pause::heldUntil(call->plan.deadline)) {
        enqueue(*call);
      } else {
        call->reject(pause->error());
      }
    }
    if (isOver) pause.reset();
  }

  // Returns whether a pause may hold back the transactions that wait now.
  //
  // A promise has no context that shows in which transaction it is nested. But an outer transaction
  // has no call while it waits for an inner one. So none is held while any is that idle.
  bool mayHold() {
    if (!pause || waitingIn(TrafficClass::TRANSACTIONS).empty()) return false;
    std::set<const Work*> calling;
    for (const auto& [time, call] : waitingIn(TrafficClass::TRANSACTION_CALLS)) {
      calling.insert(call->plan.work.get());
    }
    for (const Flight& flight : flights) {
      if (flight.traffic == TrafficClass::TRANSACTION_CALLS) calling.insert(flight.work.get());
    }
    return std::all_of(flights.begin(), flights.end(), [&](const Flight& flight) {
      return flight.traffic != TrafficClass::TRANSACTIONS || flight.work->isRefused ||
             calling.count(flight.work.get()) > 0;
    });
  }

  size_t openTransactions() const {
    size_t count = 0;
    for (const Opened& connection : stores.connections()) {
      count += connection->load(TrafficClass::TRANSACTIONS).requests;
    }
    return count;
  }

  // Returns whether an overloaded store has refused the flight's transaction.
  bool noteOverload(const Flight& flight, Failure& failure) {
    if (!flight.work || failure.askedPause < flight.work->pauseMin) return false;
    failure.error.code = Pause::SERVER_BUSY;
    // Each call that is pipelined on the transaction gets the refusal.
    if (std::exchange(flight.work->isRefused, true)) return true;
    Opened current = stores.current();
    if (!current || !current->hasStoreOf(*flight.connection)) return true;
    expireHeld(now());
    pause = Pause(current, failure, openTransactions(), pause, now());
    return true;
  }

  // `Tries` reports a commit, after it has asked for the outcome.
  void rejectSent(Call& call, const Error& error) {
    if (error.kind == ErrorKind::UNDETERMINED && call.plan.effect == Effect::RAW_WRITE) {
      notifier.postUndetermined("a write", call.connection().endpoint().text);
    }
    call.reject(error);
  }

  // The calls before an unsent one may have waited for the user's limit.
  Error unsentError(kj::TimePoint time) const {
    std::string message = "the time ran out before a store took the call";
    if (!isLimited(time)) return {ErrorKind::TIMED_OUT, message};
    return {ErrorKind::TIMED_OUT, message + ": " + limitMessage, RATE_LIMITED};
  }

  bool isLimited(kj::TimePoint time) const {
    return limitedAt && time - *limitedAt < LIMIT_RECENT_FOR;
  }

  void noteLimit(const Error& error) {
    if (error.code != RATE_LIMITED) return;
    limitedAt = now();
    limitMessage = error.message;
  }

  // Returns whether a call waits for a slot on the current connection.
  bool dispatch(TrafficClass traffic, kj::TimePoint time) {
    if (traffic == TrafficClass::LARGE_WRITES && largeWritesResumeAt) return false;
    Schedule& queue = waitingIn(traffic);
    // The connections on which an earlier call waits. Its followers there must not pass it.
    std::vector<Connection*> full;
    auto lastKept = queue.end();
    bool isPausing = traffic == TrafficClass::TRANSACTIONS && mayHold();
    while (true) {
      auto next = lastKept == queue.end() ? queue.begin() : std::next(lastKept);
      if (next == queue.end()) break;
      Call* call = next->second;
      const Plan& plan = call->plan;
      auto connection = plan.pinned ? plan.pinned : stores.current();
      if (!connection) {
        connect();
        return false;
      }
      if (!connection->isAlive()) {
        call->reject({ErrorKind::UNAVAILABLE, connection->name() + ": the connection was lost"});
      } else if (plan.bytes > connection->payloadBytesMax()) {
        auto message = kj::str("the call has ", plan.bytes, " bytes, and the store's limit is ",
                               connection->payloadBytesMax());
        call->reject({ErrorKind::TOO_LARGE, message.cStr()});
      } else if (traffic == TrafficClass::GETS && !startsBatch(*connection)) {
        call->plan.traffic = TrafficClass::READS;
        enqueue(*call);
      } else if (waitsForOwnCall(*connection, plan)) {
        // Other transactions pass it. Its own later calls have the same time, and wait too.
        auto last = std::prev(queue.upper_bound(next->first));
        lastKept = last->second->plan.work == plan.work ? last : next;
      } else if (isAmong(full, *connection) || !hasCapacity(*connection, plan)) {
        if (!isAmong(full, *connection)) full.push_back(connection.get());
        // Only the calls of transactions wait for different connections.
        if (!plan.pinned || full.size() >= stores.connections().size()) break;
        lastKept = next;
      } else if (traffic == TrafficClass::WRITES && !smallWindow.hasRoom()) {
        // Another connection would not help, so this is no stall.
        break;
      } else if (isPausing && !plan.work->isRetry && openTransactions() >= pause->boundAt(time)) {
        call->moveTo(held, std::min(pause->risesAt(time), Pause::heldUntil(plan.deadline)));
      } else if (givesWay(*call, *connection, time)) {
        call->reject(unsentError(time));
      } else {
        paceOf(traffic).count(time, connection->load(traffic).requests);
        flights.push_front(
            {connection, traffic, plan.effect, 0, time, plan.deadline.end(), plan.work});
        fill(flights.front(), *call);
        launch(flights.begin());
      }
    }
    return !full.empty() && stores.current() && isAmong(full, *stores.current());
  }

  static bool isAmong(const std::vector<Connection*>& some, const Connection& connection) {
    return std::find(some.begin(), some.end(), &connection) != some.end();
  }

  // All slots may be taken by calls that wait for a lock, so a transaction needs none for its only
  // call. Otherwise the lock's owner could not commit.
  static bool waitsForOwnCall(Connection& connection, const Plan& plan) {
    return plan.traffic == TrafficClass::TRANSACTION_CALLS && plan.work->callsInFlight > 0 &&
           !connection.hasSlot(plan.traffic);
  }

  bool hasCapacity(Connection& connection, const Plan& plan) const {
    if (plan.traffic != TrafficClass::TRANSACTION_CALLS && !connection.hasSlot(plan.traffic)) {
      return false;
    }
    if (!connection.hasRoom(plan.traffic, plan.bytes)) return false;
    return plan.traffic != TrafficClass::LARGE_WRITES ||
           window.fits(connection.load(plan.traffic).bytes, plan.bytes);
  }

  // Polls wait by their nature, and the calls of a transaction go on with work that has begun.
  bool givesWay(const Call& call, Connection& connection, kj::TimePoint time) {
    TrafficClass traffic = call.plan.traffic;
    if (traffic == TrafficClass::WATCHES || traffic == TrafficClass::TRANSACTION_CALLS) {
      return false;
    }
    kj::TimePoint newestEnd = waitingIn(traffic).rbegin()->second->plan.deadline.end();
    kj::Duration left = call.plan.deadline.end() - time;
    if (traffic == TrafficClass::LARGE_WRITES) {
      size_t bytes = connection.load(traffic).bytes + call.plan.bytes;
      return left < window.needed(bytes, call.plan.deadline.timeout(), newestEnd - time);
    }
    return paceOf(traffic).givesWay(left, newestEnd - time);
  }

  static size_t batchBytesMax(const Connection& connection) {
    return std::min(BATCH_BYTES_MAX, connection.payloadBytesMax());
  }

  bool startsBatch(const Connection& connection) {
    const Schedule& gets = waitingIn(TrafficClass::GETS);
    if (gets.size() < 2) return false;
    size_t bytes = firstOf(gets)->plan.bytes + std::next(gets.begin())->second->plan.bytes;
    return bytes <= batchBytesMax(connection);
  }

  // Puts a call into the flight, and as many further gets as a batch takes.
  void fill(Flight& flight, Call& first) {
    const Schedule& queue = waitingIn(flight.traffic);
    size_t callsMax =
        std::min(queue.size(), flight.traffic == TrafficClass::GETS ? BATCH_KEYS_MAX : 1);
    size_t bytesMax = batchBytesMax(*flight.connection);
    flight.calls.reserve(callsMax);
    while (flight.calls.size() < callsMax) {
      Call& call = flight.calls.empty() ? first : *firstOf(queue);
      if (!flight.calls.empty() && flight.bytes + call.plan.bytes > bytesMax) return;
      flight.bytes += call.plan.bytes;
      flight.deadline = std::max(flight.deadline, call.plan.deadline.end());
      call.moveTo(sent, call.plan.deadline.end() + GRACE);
      call.board(flight);
    }
  }

  void launch(std::list<Flight>::iterator flight) {
    Connection::Load& load = flight->connection->load(flight->traffic);
    load.requests++;
    if (flight->traffic == TrafficClass::TRANSACTION_CALLS) flight->work->callsInFlight++;
    load.bytes += flight->bytes;
    if (flight->traffic == TrafficClass::LARGE_WRITES) {
      flight->departure = window.depart(load.bytes, flight->calls.front()->plan.deadline.timeout());
    } else if (flight->traffic == TrafficClass::WRITES) {
      flight->ticket = smallWindow.start(now(), flight->calls.front()->plan.deadline.timeout());
    }
    auto answered = kj::evalNow([&] { return flight->calls.front()->send(*flight); });
    tasks.add(answered.then([this, flight] { land(flight); },
                            [this, flight](kj::Exception&& exception) {
                              refuseAll(*flight, exception);
                              land(flight);
                            }));
  }

  static void refuseAll(Flight& flight, const kj::Exception& exception) {
    Connection& connection = *flight.connection;
    Failure failure = failureOf(exception, flight.effect, connection.name());
    bool isDisconnected = exception.getType() == kj::Exception::Type::DISCONNECTED;
    if (isDisconnected && connection.whyClosed() != nullptr) {
      std::string message = connection.name() + ": " + connection.whyClosed();
      failure = unanswered({ErrorKind::UNAVAILABLE, message}, flight.effect);
    }
    if (isDisconnected) connection.retire(Connection::ENDED);
    if (failure.leavesStore) connection.retire(reasonOf(failure));
    flight.refusals.clear();
    for (size_t index = 0; index < flight.calls.size(); index++) {
      flight.refusals.emplace_back(index, failure);
    }
  }

  void land(std::list<Flight>::iterator flight) {
    // An open transaction may end without an answer.
    if (flight->traffic != TrafficClass::TRANSACTIONS) {
      flight->connection->noteAnswerTo(flight->sentAt);
    }
    for (auto& [index, failure] : flight->refusals) {
      noteLimit(failure.error);
      Call* call = flight->calls[index];
      bool isBatch = flight->calls.size() > 1;
      // A get that goes again alone will show whether the store or the batch was at fault.
      bool goesAlone = isBatch && call != nullptr &&
                       now() + failure.retryAfter < call->plan.deadline.lastStart();
      bool isOverload = noteOverload(*flight, failure);
      if (!isOverload && (!goesAlone || failure.error.code == CUT_OFF)) {
        judgeStore(*flight, failure);
      }
      if (call == nullptr) continue;
      if (isBatch) {
        sendAlone(*call, failure);
      } else if (failure.mayRepeat && !call->plan.pinned) {
        repeatLater(*call, failure);
      } else {
        rejectSent(*call, failure.error);
      }
    }
    noteEnd(*flight);
    flight->connection->load(flight->traffic).requests--;
    if (flight->traffic == TrafficClass::TRANSACTION_CALLS) flight->work->callsInFlight--;
    releaseBytes(*flight);
    flights.erase(flight);
  }

  void noteEnd(const Flight& flight) {
    if (flight.traffic == TrafficClass::LARGE_WRITES) noteLargeEnd(flight);
    if (flight.traffic == TrafficClass::WRITES) {
      smallWindow.end(flight.ticket, now() - flight.sentAt, flight.refusals.empty());
    }
    // The refusal of a transaction that times out during a pause is probably on its way. The store
    // is given whole milliseconds.
    if (pause && flight.traffic == TrafficClass::TRANSACTIONS && !flight.work->isRefused &&
        flight.deadline - now() <= 1 * kj::MILLISECONDS) {
      pause->lowerBound(now());
    }
    Stall& stall = relief.stallOf(flight.traffic);
    bool isProgress = !hasWaitedForProgram(flight);
    if (flight.isAside) {
      stall.noteAsideEnd(isProgress && flight.deadline - now() > Stall::PATIENCE);
    } else if (isProgress) {
      stall.noteEnd();
    }
  }

  void noteLargeEnd(const Flight& flight) {
    // A write that was set aside has waited for its range, and says nothing about the load.
    if (flight.isAside) return;
    window.noteEnd(flight.departure, now() - flight.sentAt, flight.refusals.empty());
    if (flight.departure.bytes != flight.bytes || waitingIn(flight.traffic).empty()) return;
    kj::Duration rest = window.pause(flight.bytes, flight.departure.timeout);
    if (rest > 0 * kj::SECONDS) largeWritesResumeAt = now() + rest;
  }

  // A promise has no context that shows in which transaction it is nested. But a transaction that
  // waits for an inner one has no call in flight. While most are so idle, the end of a slow one
  // says nothing about the others.
  static bool hasWaitedForProgram(const Flight& flight) {
    if (flight.traffic != TrafficClass::TRANSACTIONS) return false;
    size_t open = flight.connection->load(TrafficClass::TRANSACTIONS).requests;
    size_t busy = flight.connection->load(TrafficClass::TRANSACTION_CALLS).requests;
    return 2 * busy < open && now() - flight.sentAt >= Stall::PATIENCE;
  }

  void judgeStore(const Flight& flight, const Failure& failure) {
    if (failure.isLeaderless) return stores.leaveLeaderless(*flight.connection);
    // A prompt refusal means load. A late one may mean that the store reaches no leader.
    kj::Duration promptMax = std::min(failoverAfter, (flight.deadline - flight.sentAt) / 2);
    bool isLate = now() - flight.sentAt > promptMax;
    // A store that limits the user's rate is healthy.
    bool isUnavailable =
        failure.error.kind == ErrorKind::UNAVAILABLE && failure.error.code != RATE_LIMITED;
    bool leaves = failure.leavesStore || (isLate && isUnavailable);
    if (leaves) flight.connection->retire(reasonOf(failure));
  }

  // For a notice. The store's own message may name a key.
  static const char* reasonOf(const Failure& failure) {
    if (failure.error.kind == ErrorKind::TIMED_OUT) return LATE;
    if (failure.error.kind == ErrorKind::UNDETERMINED) return "the outcome of a write is unknown";
    return "the store is stopping, or does not take calls";
  }

  // The error of a batch may be another key's, or may come from the batch's short time.
  void sendAlone(Call& get, const Failure& failure) {
    get.plan.traffic = TrafficClass::READS;
    if (failure.retryAfter > 0 * kj::SECONDS) return repeatLater(get, failure);
    enqueue(get);
  }

  void repeatLater(Call& call, const Failure& failure) {
    auto start = call.plan.deadline.nextTry(failure.retryAfter);
    if (!start) return call.reject(failure.error);
    call.moveTo(paused, *start);
  }

  void connect() {
    if (std::exchange(isConnecting, true)) return;
    auto ended = stores.connect().then([this](const std::optional<Error>& refusal) {
      if (refusal) {
        for (TrafficClass traffic : TRAFFIC_CLASSES) {
          if (traffic != TrafficClass::TRANSACTION_CALLS) rejectWaiting(traffic, *refusal);
        }
      } else if (stores.current()) {
        connectBackoff = {};
        discovery.noteConnected();
        recall();
      }
      // A store that ends each connection at once must not make the client spin.
      return timer.atTime(now() + connectBackoff.next());
    });
    tasks.add(ended.then([this] {
      isConnecting = false;
      wake();
    }));
  }

  // An alarm that comes too early costs one idle iteration, so only an earlier time replaces it.
  void setAlarm() {
    std::optional<kj::TimePoint> earliest;
    auto consider = [&](kj::TimePoint time) { earliest = std::min(earliest.value_or(time), time); };
    bool hasRetired = stores.connections().size() > (stores.current() ? 1U : 0U);
    if (!flights.empty() || hasRetired) consider(nextTick);
    if (auto due = relief.dueAt()) consider(*due);
    if (smallWindowTickAt) consider(*smallWindowTickAt);
    if (largeWritesResumeAt) consider(*largeWritesResumeAt);
    if (auto due = discovery.dueAt()) consider(*due);
    if (!paused.empty()) consider(paused.begin()->first);
    if (!held.empty()) consider(held.begin()->first);
    if (!sent.empty()) consider(sent.begin()->first);
    for (const Schedule& queue : waiting) {
      if (!queue.empty()) consider(queue.begin()->first);
    }
    if (!earliest || (alarmTime && *alarmTime <= *earliest)) return;
    alarmTime = earliest;
    auto rung = timer.atTime(*earliest).then([this] {
      alarmTime.reset();
      wake();
    });
    alarm = rung.eagerlyEvaluate(nullptr);
  }

  // Tasks handle the errors of stores themselves, so this is a defect or a lack of memory.
  void taskFailed(kj::Exception&& exception) override { KJ_LOG(ERROR, exception); }

  kj::Timer& timer;
  kj::Duration failoverAfter;
  Notices notifier;
  Stores stores;
  Discovery discovery;
  Relief relief{timer, stores};
  // By traffic class: the calls that wait for a connection or for a slot, by their last start.
  std::array<Schedule, TRAFFIC_CLASSES.size()> waiting;
  std::array<Pace, TRAFFIC_CLASSES.size()> paces;
  WriteWindow window{REQUEST_BYTES_MAX};
  std::optional<kj::TimePoint> largeWritesResumeAt;
  SmallWindow smallWindow{REQUESTS_MAX.at(static_cast<size_t>(TrafficClass::WRITES))};
  // It is set while small writes wait.
  std::optional<kj::TimePoint> smallWindowTickAt;
  KeyPauses pausedKeys;
  // The calls that wait for their next try, by its start.
  Schedule paused;
  // The pause that an overloaded store has asked for, and the transactions that it holds back, by
  // the end of their wait.
  std::optional<Pause> pause;
  Schedule held;
  // The calls in flight, by the end of their grace.
  Schedule sent;
  std::list<Flight> flights;
  Backoff connectBackoff;
  kj::TimePoint nextTick = now();
  std::optional<kj::TimePoint> alarmTime;
  // The last refusal by the user's limit.
  std::optional<kj::TimePoint> limitedAt;
  std::string limitMessage;
  bool isAwake = false;
  bool isConnecting = false;
  bool isSearching = false;
  // Declared last, so that the promises are cancelled before what they use is freed.
  kj::Promise<void> alarm = nullptr;
  kj::TaskSet tasks{*this};
};

}  // namespace pinion::internal
