# frozen_string_literal: true

# tests/python/languages/test_sidekiq.py runs these tests, with CORNDOGS_ADDRESS and REDIS_URL of its own servers.
require "minitest/autorun"
require "active_job"
require "corndogs/sidekiq"
require "sidekiq/job/interrupt_handler"

ENV.fetch("REDIS_URL")
Corndogs::Sidekiq.install(address: ENV.fetch("CORNDOGS_ADDRESS"))
Sidekiq.logger.level = ENV.fetch("SIDEKIQ_LOG_LEVEL", "fatal")
ActiveJob::Base.logger = Logger.new(nil)
ActiveJob::Base.queue_adapter = :sidekiq
ActiveJob::Base.include(Sidekiq::Job::Options) unless ActiveJob::Base.respond_to?(:sidekiq_options)

EVENTS = Queue.new
Sidekiq.default_configuration.death_handlers << ->(job, error) { EVENTS << [:death, job["jid"], error.class] }
Sidekiq.default_configuration.server_middleware.add(Sidekiq::Job::InterruptHandler)

class Echo
  include Sidekiq::Job

  def perform(*arguments) = EVENTS << arguments
end

class Failing
  include Sidekiq::Job
  sidekiq_retry_in { 3600 }

  def perform(*) = raise(IOError, "no route \xFF")
end

# Each test has its own queue prefix, and so its own sets.
class SidekiqTest < Minitest::Test
  PATIENCE = 60

  def setup
    install
    redis("FLUSHDB")
    EVENTS.clear
  end

  # A graceful stop takes a second, which the next test need not wait for.
  def teardown
    @manager&.quiet
    Thread.new { @manager&.stop(Corndogs::Sidekiq::Clock.now + 1) }
  end

  def install(**options)
    @prefix ||= "#{SecureRandom.hex(4)}-"
    Corndogs::Sidekiq.install(queue_prefix: @prefix, retry_for: PATIENCE, **options)
  end

  def work(queues = ["default"], concurrency: 1)
    capsule = Sidekiq::Capsule.new("test", Sidekiq.default_configuration)
    capsule.queues = queues
    capsule.concurrency = concurrency
    @manager = Sidekiq::Manager.new(capsule).tap(&:start)
  end

  def redis(*command) = Sidekiq.redis { |connection| connection.call(*command) }
  def call(name, **request) = Corndogs::Sidekiq.cluster.call(name, request)
  def queue(name = "default") = "#{@prefix}#{name}"
  def event = EVENTS.pop(timeout: PATIENCE) || flunk("no job has run")
  def task(jid) = call("GetTask", uuid: uuid(jid)).then { |found| found.merge(found["task"]) }
  def payload(jid) = JSON.parse(task(jid)["payload"].unpack1("m"))
  def history(jid) = call("GetTaskHistory", uuid: uuid(jid))["transitions"].map { |each| each["kind"] }
  def update(jid, **changes) = call("UpdateTasks", target: { filter: { uuids: [uuid(jid)] } }, **changes)

  def uuid(jid)
    filter = { metadata: { sidekiq_jid: jid }, orArchived: true }
    call("FindTasks", ids: [jid]).dig("tasks", 0, "uuid") ||
      call("ListTasks", filter:, newestFirst: true, pageSize: 1).dig("tasks", 0, "task", "uuid")
  end

  def requeue(jid)
    call("RequeueTasks", target: { filter: { uuids: [uuid(jid)], statuses: [task(jid)["status"]] }, includeInFlight: true })
  end

  def submit(function, payload, name = "default")
    call("SubmitTask", queue: queue(name), metadata: { function: }, payload: [payload].pack("m0")).dig("task", "uuid")
  end

  def await(jid, status, **fields)
    wanted = { status:, **fields }.to_h { |name, value| [name.to_s, value.to_s] }
    deadline = Corndogs::Sidekiq::Clock.now + PATIENCE
    sleep 0.01 until (found = task(jid)) >= wanted || Corndogs::Sidekiq::Clock.now > deadline
    assert_operator found, :>=, wanted
    found
  end
end
