# frozen_string_literal: true

require_relative "support/helper"

class SetupTest < SidekiqTest
  def addresses(address) = Corndogs::Sidekiq::Endpoint.new(address:).addresses.map(&:to_s)

  # Responds to one request per connection, and returns its address.
  def proxy(*responses)
    server = TCPServer.new("127.0.0.1", 0)
    Thread.new do
      responses.each { |response| server.accept.tap { |socket| socket.gets("{}") && socket.write(response) }.close }
      server.close
    end
    "127.0.0.1:#{server.addr[1]}"
  end

  def cluster(address) = Corndogs::Sidekiq::Cluster.new(Corndogs::Sidekiq::Settings.new(address:, retry_for: PATIENCE))
  def response(status, body = "{}") = "HTTP/1.1 #{status}\r\nConnection: close\r\n\r\n#{body}"

  def test_addresses_have_the_syntax_of_the_other_clients
    assert_equal %w[a:5080 b:1 c:80 [::1]:5080 [::1]:2], addresses("a, b:1,http://c/,::1,[::1]:2")
    ["", "5080", "a:0", "redis://a", "a/b", "http://a,https://b"].each { |text| assert_raises(ArgumentError) { addresses(text) } }
  end

  def test_proxy_errors_are_retried_and_chunks_are_joined
    chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{\"a\"\r\n3\r\n:1}\r\n0\r\n\r\n"
    assert_equal({ "a" => 1 }, cluster(proxy("", "HTTP/1.0 502 Bad Gateway\r\n\r\n<html>", chunked)).call("GetQueues", {}))
  end

  def test_login_page_is_not_a_success
    assert_raises(Corndogs::Sidekiq::Rejected) { cluster(proxy("HTTP/1.1 200 OK\r\n\r\n<html>")).call("GetQueues", {}) }
  end

  def test_gateways_own_error_codes_are_not_the_servers
    responses = [response(503, '{"code":"ServiceUnavailable"}'), response(403, '{"code":"Denied","message":"no key"}')]
    gateway = cluster(proxy(*responses))
    error = assert_raises(Corndogs::Sidekiq::Rejected) { gateway.call("GetQueues", {}) }
    assert_match(/status 403.*no key/, error.message)
    assert_nil error.code
  end

  def test_no_retry_precedes_retry_after
    { 429 => "100", 503 => (Time.now + 100).httpdate }.each do |status, delay|
      gateway = cluster(proxy(response("#{status}\r\nRetry-After: #{delay}"), response(200)))
      error = assert_raises(Corndogs::Sidekiq::Unavailable) { gateway.call("GetQueues", {}, retry_for: 0.2) }
      assert_match(/status #{status}/, error.message)
      assert_empty gateway.call("GetQueues", {})
    end
  end

  def test_call_continues_after_an_elapsed_or_invalid_retry_after
    responses = ["1", Time.at(0).httpdate, "soon", "-5", ""].map { response("429\r\nRetry-After: #{_1}") }
    assert_empty cluster(proxy(*responses, response(200))).call("GetQueues", {})
  end

  def test_retry_after_delays_only_its_own_address
    throttling = proxy(response("429\r\nRetry-After: 300"), response(400))
    assert_empty cluster([throttling, proxy(response(502), response(200))]).call("GetQueues", {})
  end

  def test_interim_responses_are_skipped
    interim = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
    assert_empty cluster(proxy(interim + response(200))).call("GetQueues", {})
  end

  def test_statuses_without_a_body_end_after_their_headers
    [204, 304].each do |status|
      gateway = cluster(proxy("HTTP/1.1 #{status}\r\nContent-Length: 5\r\n\r\n"))
      error = assert_raises(Corndogs::Sidekiq::Rejected) { gateway.call("GetQueues", {}, retry_for: 0) }
      assert_match(/status #{status}/, error.message)
    end
  end

  def test_incompatible_gems_stop_the_startup_and_name_their_replacement
    { LimitFetch: /limit set/, Pro: /open-source/ }.each do |name, hint|
      Sidekiq.const_set(name, Module.new)
      assert_match hint, assert_raises(Corndogs::Sidekiq::Unsupported) { install }.message
    ensure
      Sidekiq.send(:remove_const, name)
    end
  end

  def test_roles_follow_patterns_and_implications
    grants = [{ "roles" => %w[look], "queues" => %w[mail-* crm] }, { "roles" => %w[operate], "queues" => %w[crm] }]
    roles = Corndogs::Sidekiq::Roles.new(grants)
    assert_equal([%w[submit work operate], [], %w[submit work read operate]], %w[mail-a crm crm2].map { roles.missing(_1) })
  end

  def test_another_fetcher_stops_the_startup
    launcher = Sidekiq::Launcher.new(Sidekiq::Config.new(fetch_class: String))
    assert_match(/String fetches/, assert_raises(Corndogs::Sidekiq::Unsupported) { launcher.run }.message)
  end
end
