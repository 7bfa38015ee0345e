# frozen_string_literal: true

require_relative "support/helper"

class SizeLimitsTest < SidekiqTest
  NGINX_DEFAULT = 1 << 20

  # Sends all further calls through a proxy that rejects larger requests, and records the paths of the others in @forwarded.
  def limit_requests(bytes)
    @forwarded = []
    server = TCPServer.new("127.0.0.1", 0)
    # The proxy outlives the test, as the worker does.
    Thread.new { loop { Thread.new(server.accept) { |client| forward(client, bytes) } } }
    install(address: "127.0.0.1:#{server.addr[1]}")
  end

  def forward(client, limit)
    head = client.gets("\r\n\r\n") or return
    body = client.read(head[/^content-length: (\d+)/, 1].to_i)
    return client.write("HTTP/1.1 413 Content Too Large\r\nConnection: close\r\n\r\n<html>") if body.bytesize > limit

    @forwarded << head.split[1]
    TCPSocket.open(*ENV.fetch("CORNDOGS_ADDRESS").split(":")) do |node|
      node.write(head.sub("\r\n", "\r\nconnection: close\r\n"), body)
      client.write(node.read)
    end
  ensure
    client.close
  end

  def enqueue_in_redis(sizes)
    redis("SADD", "queues", "default")
    redis("LPUSH", "queue:default", *sizes.map { JSON.generate(class: "Echo", args: ["x" * _1], jid: SecureRandom.hex(12)) })
  end

  # Completes the tasks together, as a worker's threads would, and returns their uuids.
  def complete_with_large_results(count)
    call("SubmitTasks", tasks: [{ queue:, keepResult: true }] * count)
    tasks = call("GetNextTasks", next: { queue: }, maxTasks: count)["tasks"].map { Corndogs::Sidekiq::Task.new(_1) }
    result = Corndogs::Sidekiq::Report.result("x" * 60_000)
    finished = Queue.new
    outcomes = Corndogs::Sidekiq::Outcomes.new(Class.new { define_method(:delete) { finished << _1 } }.new)
    tasks.each { |task| outcomes.complete(Corndogs::Sidekiq::Lease.new(task, 0).tap(&:start).tap(&:stop), result) }
    Array.new(count) { finished.pop(timeout: PATIENCE)&.task&.uuid || flunk("an outcome was not stored") }
  ensure
    outcomes&.close
  end

  def test_bulk_push_below_a_mebibyte_of_payloads_is_one_request
    limit_requests(Float::INFINITY)
    Echo.perform_bulk([["x" * 600]] * 1000)
    assert_equal [1000, 1], [Sidekiq::Queue.new.size, @forwarded.grep(/SubmitTasks/).size]
  end

  def test_bulk_pushes_of_any_shape_pass_the_default_limit
    limit_requests(NGINX_DEFAULT)
    Echo.perform_bulk([["x" * 600]] * 1000)
    Echo.set(corndogs: { labels: { quotes: '"' * 1000 } }).perform_bulk([[]] * 300)
    Echo.perform_bulk([["ü" * 130_900]] * 3)
    assert_equal 1303, Sidekiq::Queue.new.size
  end

  def test_import_passes_the_default_limit
    limit_requests(NGINX_DEFAULT)
    enqueue_in_redis([5000] * 200)
    assert_equal({ moved: 200, left: 0 }, Corndogs::Sidekiq.import)
  end

  def test_completions_pass_the_default_limit
    limit_requests(NGINX_DEFAULT)
    statuses = complete_with_large_results(30).map { call("GetTask", uuid: _1)["status"] }
    assert_equal ["completed"], statuses.uniq
  end

  def test_import_under_a_lower_limit_leaves_only_oversized_jobs
    limit_requests(50_000)
    enqueue_in_redis(([5000] * 10) + [60_000] + ([5000] * 10))
    assert_equal({ moved: 20, left: 1 }, Corndogs::Sidekiq.import)
  end

  def test_oversized_push_raises
    limit_requests(50_000)
    error = assert_raises(Corndogs::Sidekiq::Rejected) { Echo.perform_async("x" * 60_000) }
    assert_equal [nil, "message_too_large"], [error.code, error.reason]
  end

  def test_oversized_failures_are_stored_without_their_payloads
    retrying, dead = [1, 0].map { Failing.set(retry: _1).perform_async("x" * 60_000) }
    small = Echo.perform_async
    limit_requests(50_000)
    work
    await(small, :completed)
    await(retrying, :retrying, lastError: "IOError: no route ?")
    await(dead, :dead, lastError: "IOError: no route ?")
  end

  def test_oversized_result_is_omitted_from_its_completion
    limit_requests(50_000)
    found = call("GetTask", uuid: complete_with_large_results(1).first)
    assert_equal "completed", found["status"]
    assert_match(/request size limit/, found.to_s)
  end
end
