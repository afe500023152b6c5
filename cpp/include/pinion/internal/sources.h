// The calls of a raw scan and of a raw watch. Each call names its position, so any store serves it.
#pragma once

#include "../cursor.h"
#include "dispatcher.h"

namespace pinion::internal {

class ScanSource final : public Source<Pair> {
 public:
  ScanSource(std::shared_ptr<Dispatcher> dispatcher, kj::Duration timeout, Range range,
             ScanOptions options)
      : dispatcher(kj::mv(dispatcher)), timeout(timeout), rest(kj::mv(range)), options(options) {}

  kj::Promise<void> fetch() override {
    if (options.pagePairsMax == 0) {
      return toException({ErrorKind::INVALID_ARGUMENT, "pagePairsMax must be positive"});
    }
    auto send = [this](Connection& to, const Plan& plan) {
      origin.checkAndNote(to, ErrorKind::FAILED);
      auto request = to.raw().scanRequest(plan.sizeHint());
      request.setStart(toData(rest.start));
      request.setEnd(toData(rest.end));
      request.setLimit(options.pagePairsMax);
      request.setReverse(options.reverse);
      request.setKeysOnly(options.keysOnly);
      request.setTimeoutMs(plan.timeoutMs());
      return request.send().dropPipeline();
    };
    Plan plan{TrafficClass::READS, Effect::READ, Deadline(timeout),
              rest.start.size() + rest.end.size()};
    return dispatcher->call<void>(plan, send, [this](ScanAnswer::Reader answer) { read(answer); });
  }

 private:
  void read(ScanAnswer::Reader answer) {
    expect(answer.isPage());
    std::vector<Pair> pairs;
    for (auto pair : answer.getPage().getPairs()) {
      pairs.push_back({toString(pair.getKey()), toString(pair.getValue())});
      expect(!pairs.back().key.empty());
    }
    std::string resumeKey = toString(answer.getPage().getResumeKey());
    // A scan that does not advance would never end.
    bool advances = options.reverse ? rest.end.empty() || resumeKey < rest.end
                                    : resumeKey > rest.start;
    expect(resumeKey.empty() || advances);
    origin.fix();
    items = std::move(pairs);
    hasEnded = resumeKey.empty();
    (options.reverse ? rest.end : rest.start) = std::move(resumeKey);
  }

  std::shared_ptr<Dispatcher> dispatcher;
  kj::Duration timeout;
  Range rest;
  ScanOptions options;
  Origin origin;
};

inline Event toEvent(pinion_watch::Event::Reader event) {
  std::string key = toString(event.getKey());
  if (event.isDeleteRange()) {
    return {Event::Kind::REMOVE_RANGE, std::move(key), "", toString(event.getDeleteRange())};
  }
  expect(!key.empty());
  if (event.isPut()) return {Event::Kind::PUT, std::move(key), toString(event.getPut())};
  expect(event.isDelete());
  return {Event::Kind::REMOVE, std::move(key)};
}

// The calls of a watch, of raw or transactional keys.
class Polls {
 public:
  using Batch = pinion_watch::NextAnswer::Batch::Reader;

  Polls(std::shared_ptr<Dispatcher> dispatcher, kj::Duration timeout, Range range)
      : dispatcher(kj::mv(dispatcher)), timeout(timeout), range(kj::mv(range)) {}

  // For a watch that begins at a timestamp of the present cluster.
  void stayInCluster() { origin.fixAt(dispatcher->generation()); }

  // The first call begins the watch, and does not wait for changes. `write(request)` sets the keys
  // and the beginning, and `read(batch)` takes the events.
  template <typename Write, typename Read>
  kj::Promise<void> next(Write write, Read read) {
    auto send = [this, write](Connection& to, const Plan& plan) {
      origin.checkAndNote(to, ErrorKind::WATCH_LOST);
      auto request = to.watch().nextRequest(plan.sizeHint());
      write(request);
      request.setStart(toData(range.start));
      request.setEnd(toData(range.end));
      if (position) request.setPosition(toData(*position));
      request.setWaitMs(std::min(plan.timeoutMs() / 2, waitMs(to)));
      request.setTimeoutMs(plan.timeoutMs());
      return request.send().dropPipeline();
    };
    auto reader = [this, read](pinion_watch::NextAnswer::Reader answer) {
      if (answer.isLost()) fail(ErrorKind::WATCH_LOST, LOST);
      expect(answer.isBatch());
      std::string following = toString(answer.getBatch().getPosition());
      read(answer.getBatch());
      position = std::move(following);
      origin.fix();
    };
    size_t bytes = range.start.size() + range.end.size() + (position ? position->size() : 0);
    TrafficClass traffic = position ? TrafficClass::WATCHES : TrafficClass::READS;
    Plan plan{traffic, Effect::READ, Deadline(timeout), bytes};
    return dispatcher->call<void>(plan, send, reader);
  }

 private:
  static constexpr const char* LOST =
      "the stores no longer have the changes after this position: begin a new watch, and scan the "
      "range again";

  // Watches beyond the traffic class's bound take turns. Shorter waits keep a round within a
  // second, and well within the timeout.
  uint32_t waitMs(Connection& to) const {
    size_t polls =
        to.load(TrafficClass::WATCHES).requests + dispatcher->waitingCount(TrafficClass::WATCHES);
    size_t pollsMax = REQUESTS_MAX.at(static_cast<size_t>(TrafficClass::WATCHES));
    if (polls <= pollsMax) return WAIT_MS_MAX;
    size_t roundMs = std::min<size_t>(timeout / 4 / kj::MILLISECONDS, WAIT_MS_MAX);
    return std::max<size_t>(roundMs * pollsMax / polls, 1);
  }

  std::shared_ptr<Dispatcher> dispatcher;
  kj::Duration timeout;
  Range range;
  std::optional<std::string> position;
  Origin origin;
};

class WatchSource final : public Source<Event> {
 public:
  WatchSource(std::shared_ptr<Dispatcher> dispatcher, kj::Duration timeout, Range range)
      : polls(kj::mv(dispatcher), timeout, kj::mv(range)) {}

  kj::Promise<void> fetch() override {
    auto write = [](pinion_watch::NextRequest::Builder request) {
      request.initKeys().setRaw(Family::DEFAULT);
    };
    return polls.next(write, [this](Polls::Batch batch) {
      std::vector<Event> events;
      for (auto event : batch.getEvents()) events.push_back(toEvent(event));
      items = std::move(events);
    });
  }

 private:
  Polls polls;
};

}  // namespace pinion::internal
