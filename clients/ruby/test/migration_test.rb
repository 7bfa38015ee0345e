# frozen_string_literal: true

require_relative "support/helper"

class MigrationTest < SidekiqTest
  class Labeled < Echo
    sidekiq_options corndogs: ->(name) { { labels: { name: } } }
  end

  def job(name, **fields) = JSON.generate(class: "Echo", args: [name], jid: queue(name), queue: "default", **fields)
  def arguments(jobs) = jobs.map { |json| JSON.parse(json)["args"].first }

  def enqueue(*jobs, to: "default")
    redis("SADD", "queues", to)
    redis("LPUSH", "queue:#{to}", *jobs)
  end

  # Lets the block's first such call take effect, and then ends the block like a crash.
  def interrupt_after(method, &)
    Corndogs::Sidekiq.cluster.define_singleton_method(:call) do |name, *rest, **options|
      super(name, *rest, **options).tap { raise Interrupt if name == method }
    end
    assert_raises(Interrupt, &)
    install
  end

  def test_jobs_of_each_kind_survive_a_round_trip
    later = Time.now.to_i + 3600
    enqueue(*%w[a b c].map { job(_1) })
    redis("ZADD", "schedule", later, job("scheduled", class: Labeled.name, corndogs: "#<Proc>"))
    redis("ZADD", "retry", later + 1, job("retrying", retry_count: 3))
    redis("ZADD", "dead", 5, job("dead"))
    assert_equal [{ moved: 6, left: 0 }, ["queues"]], [Corndogs::Sidekiq.import, redis("KEYS", "*")]
    assert_equal(%w[waiting scheduled scheduled dead], %w[a scheduled retrying dead].map { task(queue(_1))["status"] })
    assert_equal "scheduled", task(queue("scheduled")).dig("metadata", "name")

    assert_equal({ moved: 6, left: 0 }, Corndogs::Sidekiq.export)
    assert_equal %w[c b a], arguments(redis("LRANGE", "queue:default", 0, -1))
    assert_equal %w[scheduled], arguments(redis("ZRANGEBYSCORE", "schedule", later, later))
    assert_equal 3, JSON.parse(redis("ZRANGEBYSCORE", "retry", later + 1, later + 1).first)["retry_count"]
    assert_equal %w[dead], arguments(redis("ZRANGE", "dead", 0, -1))
  end

  def test_imported_dead_job_keeps_its_error_and_its_date
    redis("ZADD", "dead", 1_700_000_000.5, job("dead", error_class: "IOError", error_message: "no\nroute"))
    Corndogs::Sidekiq.import
    assert_equal "IOError: no route", task(queue("dead"))["lastError"]
    assert_equal [1_700_000_000.5], Sidekiq::DeadSet.new.map(&:score)
  end

  def test_nothing_leaves_redis_while_the_server_is_unreachable
    enqueue(job("waiting"))
    redis("ZADD", "schedule", 5, job("scheduled"))
    Corndogs::Sidekiq.queues.register([queue])
    Corndogs::Sidekiq.cluster.define_singleton_method(:call) { |*| raise Corndogs::Sidekiq::Unavailable }
    assert_raises(Corndogs::Sidekiq::Unavailable) { Corndogs::Sidekiq.import }
    assert_raises(Corndogs::Sidekiq::Unavailable) { redis("DEL", "queues") && Corndogs::Sidekiq.import }
    assert_equal %w[queue:default schedule], redis("KEYS", "*").sort
  end

  def test_export_includes_jobs_that_an_operator_has_moved_and_no_others
    parked = "parked-#{@prefix}"
    update(Echo.perform_async("waiting"), newQueue: queue("new"))
    update(Echo.perform_in(3600, "scheduled"), newQueue: parked)
    submit("Echo", "[]", "new")
    install(queue_prefix: queue("other-"))
    update(Echo.perform_async("other application's"), newQueue: parked)
    call("SubmitTask", queue: queue("other-default"), metadata: { sidekiq_jid: "unlabeled" }, payload: [job("old")].pack("m0"))
    install
    assert_equal({ moved: 2, left: 0 }, Corndogs::Sidekiq.export)
    assert_equal %w[waiting], arguments(redis("LRANGE", "queue:new", 0, -1))
    assert_equal([parked], redis("ZRANGE", "schedule", 0, -1).map { JSON.parse(_1)["queue"] })
  end

  def test_imported_dead_job_can_be_requeued
    redis("ZADD", "dead", 5, job("dead"))
    Corndogs::Sidekiq.import
    work
    requeue(queue("dead"))
    assert_equal ["dead"], event
  end

  def test_interrupted_import_neither_loses_nor_duplicates
    %w[WriteRecords SubmitEach].each do |method|
      enqueue(job(method))
      interrupt_after(method) { Corndogs::Sidekiq.import }
      assert_equal({ moved: 1, left: 0 }, Corndogs::Sidekiq.import)
    end
    assert_equal 2, Sidekiq::Queue.new.size
  end

  def test_rejected_and_unreadable_jobs_are_kept_and_block_no_others
    enqueue(job("large", padding: "x" * 1_100_000), "not JSON", job("small"))
    assert_equal({ moved: 2, left: 1 }, Corndogs::Sidekiq.import)
    assert_equal({ moved: 2, left: 1 }, Corndogs::Sidekiq.export)
    assert_equal %w[small large], arguments(redis("LRANGE", "queue:default", 0, -1))
  end

  def test_worker_imports_only_its_own_queues
    enqueue(job("own"))
    enqueue(job("other", queue: "other"), to: "other")
    redis("ZADD", "schedule", 5, job("due", queue: "other"))
    Sidekiq::Scheduled::Poller.new(Sidekiq.default_configuration.tap(&:default_capsule)).enqueue
    assert_equal [1, %w[queue:other queues schedule]], [Sidekiq::Queue.new.size, redis("KEYS", "*").sort]
  end
end
