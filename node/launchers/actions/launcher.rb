# Runs the method of main.rb that the first argument names. `launch_exec/action_loop.rs` describes the protocol.

# Bundler comes first, because the Gemfile may choose the version of json.
require 'bundler/setup' if File.exist?('Gemfile')
require 'json'

module WhispLauncher
  RESPONSES = IO.new(3, 'wb')
  ERRORS = [StandardError, ScriptError, SystemStackError].freeze
  FOLDER = "#{Dir.pwd}/".freeze
  FOREIGN = %r{/gems/|/launcher\.rb\z}.freeze
  MAX_NESTED = 8
  MAX_MESSAGE = 300

  class << self
    def serve(name)
      [$stdout, $stderr, RESPONSES].each { |stream| stream.sync = true }
      main = load_action(name)
      return unless main

      RESPONSES.puts('{"ok":true}')
      STDIN.each_line { |line| activate(main, line) }
    rescue Exception => e
      # The node adds this line to the exit code. It is not shortened, because a log masks only whole secrets.
      is_failure = e.is_a?(SystemExit) ? !e.success? : !e.is_a?(SignalException)
      STDERR.puts("fatal error: #{e.class}: #{e.message}#{place_of(e)}") if is_failure
      raise
    end

    private

    def load_action(name)
      require File.expand_path('main.rb')
      top = TOPLEVEL_BINDING.receiver
      return top.method(name) if top.respond_to?(name, true)

      fail_with("The action has no method '#{name}'. Define it, or name another with --main.")
    rescue *ERRORS => e
      report(e)
    end

    def activate(main, line)
      request = JSON.parse(line, max_nesting: false)
      arguments = request.delete('value') || {}
      request.each { |key, value| ENV["__OW_#{key.upcase}"] = value.to_s }
      RESPONSES.puts(main.call(arguments).to_json.delete("\n"))
    rescue *ERRORS => e
      report(e)
    end

    def report(error)
      STDERR.puts(error.full_message(highlight: false))
      message = error.message.dup.force_encoding('UTF-8').scrub
      fail_with("An error has occurred: #{error.class}: #{message}", cause: cause_of(error))
    end

    def cause_of(error)
      chain = [error]
      chain << chain.last.cause while chain.last.cause && chain.length <= MAX_NESTED
      chain.map { |link| summarize(link) }.join('; caused by ')
    end

    def place_of(error)
      own = error.backtrace_locations&.find { |frame| frame.path.start_with?(FOLDER) && !frame.path.match?(FOREIGN) }
      own ? " (#{own.path.delete_prefix(FOLDER)}, line #{own.lineno})" : ''
    end

    def summarize(error)
      message = error.message.dup.force_encoding('UTF-8').scrub
      "#{error.class}: #{message.length > MAX_MESSAGE ? "#{message[0, MAX_MESSAGE]}\u2026" : message}#{place_of(error)}"
    end

    def fail_with(message, **details)
      RESPONSES.puts("!#{JSON.generate(error: message, **details)}")
    end
  end
end

WhispLauncher.serve(ARGV.shift)
